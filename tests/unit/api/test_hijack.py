"""Connections that have left HTTP behind."""

import asyncio
import socket

import pytest
import uvloop

from shoal.api.hijack import HijackedConnection, finishing
from shoal.errors import Conflict


def test_an_error_for_a_client_that_has_left_is_dropped():
    async def main():
        ours, theirs = socket.socketpair()
        transport, _ = await asyncio.get_running_loop().create_unix_connection(asyncio.Protocol, sock=ours)
        theirs.close()
        async with finishing(HijackedConnection(transport), multiplexed=True):
            raise Conflict("the container has stopped")
        assert transport.is_closing()

    asyncio.run(main())


def test_writing_to_a_client_that_has_left_is_a_connection_error_with_the_daemons_loop():
    async def main():
        ours, theirs = socket.socketpair()
        transport, _ = await asyncio.get_running_loop().create_unix_connection(asyncio.Protocol, sock=ours)
        connection = HijackedConnection(transport)
        theirs.close()
        for _ in range(3):
            with pytest.raises(ConnectionError):
                while True:
                    await connection.write(b"output")
                    await asyncio.sleep(0)
            await asyncio.sleep(0)

    uvloop.run(main())
