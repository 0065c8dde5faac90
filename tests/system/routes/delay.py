"""A relay that delays each direction: `delay.py ADDRESS SECONDS`. Port 10000 + N leads to N, for 443 and 8443."""

import asyncio
import contextlib
import functools
import sys

ADDRESS, SECONDS = sys.argv[1], float(sys.argv[2])


async def copy(reader, writer):
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            asyncio.get_running_loop().call_later(SECONDS, writer.write, data)
    asyncio.get_running_loop().call_later(SECONDS, writer.close)


async def relay(port, reader, writer):
    other_reader, other_writer = await asyncio.open_connection(ADDRESS, port)
    await asyncio.gather(copy(reader, other_writer), copy(other_reader, writer))


async def main():
    servers = [
        await asyncio.start_server(functools.partial(relay, each), ADDRESS, 10000 + each) for each in (443, 8443)
    ]
    await servers[0].serve_forever()


asyncio.run(main())
