"""Clients that never repeat a request: `clients.py ROOTS PAUSE HOST ADDRESS…`, on a node of a lab.

They send POSTs over HTTP/1.1 and HTTP/2, slow and streamed requests, and messages over websockets. Each line of the
input is answered by what has been counted so far. At its end, they finish what they have begun.
"""

import asyncio
import collections
import json
import socket
import ssl
import sys

import aiohttp
import h2.connection
import h2.events
import uvloop

ROOTS, PAUSE, HOST, *ADDRESSES = sys.argv[1:]
REQUEST_SECONDS = 120
PAUSE_SECONDS = float(PAUSE)
counts = collections.Counter()
failures = collections.Counter()
# the tasks whose websockets have ended, and the releases in the order in which one client has seen them
ended_websockets, releases, serials = [], [], set()
is_ending = False


def context(protocol):
    made = ssl.create_default_context(cafile=ROOTS)
    made.set_alpn_protocols([protocol])
    return made


class Resolver(aiohttp.abc.AbstractResolver):
    def __init__(self, address):
        self.address = address

    async def resolve(self, host, port=0, family=0):
        return [
            {"hostname": host, "host": self.address, "port": port, "family": socket.AF_INET, "proto": 0, "flags": 0}
        ]

    async def close(self):
        pass


async def repeat(kind, once):
    while not is_ending:
        try:
            async with asyncio.timeout(REQUEST_SECONDS):
                await once()
            counts[kind] += 1
        except Exception as error:
            failures[f"{kind}: {error!r}"[:200]] += 1
            await asyncio.sleep(0.05)
        await asyncio.sleep(PAUSE_SECONDS)


async def over_http1(address, is_first):
    async def post(query="", **keywords):
        async with session.post(f"https://{HOST}/{query}", data=b"order", **keywords) as response:
            assert response.status == 200, response.status
            answer = await response.json()
            assert answer["bytes"] == 5
            return answer

    async def in_order():
        release = (await post())["release"]
        if is_first and releases[-1:] != [release]:
            releases.append(release)

    async def streamed():
        async with session.get(f"https://{HOST}/stream?parts=3&pause=0.9") as response:
            assert await response.read() == b"0\n1\n2\n", response.status

    async def on_new_connection():
        reader, writer = await asyncio.open_connection(address, 443, ssl=shared, server_hostname=HOST)
        try:
            serials.add(writer.get_extra_info("peercert")["serialNumber"])
            writer.write(f"POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())
            assert (await reader.read()).startswith(b"HTTP/1.1 200")
        finally:
            writer.close()
        await asyncio.sleep(0.1)

    shared = context("http/1.1")
    connector = aiohttp.TCPConnector(ssl=shared, resolver=Resolver(address))
    async with aiohttp.ClientSession(connector=connector) as session:
        await asyncio.gather(
            repeat("http1", in_order),
            *(repeat("http1", post) for _ in range(3)),
            repeat("slow", lambda: post("?wait=2.5")),
            repeat("streamed", streamed),
            repeat("new connection", on_new_connection),
            *(keep_websocket(session) for _ in range(3)),
        )


async def keep_websocket(session):
    while not is_ending:
        task = ""
        try:
            async with session.ws_connect(f"https://{HOST}/echo") as peer:
                while not is_ending:
                    await peer.send_str("hello")
                    task = (await peer.receive_json(timeout=REQUEST_SECONDS))["task"]
                    counts["websocket"] += 1
                    await asyncio.sleep(0.05)
        except Exception as error:
            if task:
                ended_websockets.append(task)
            else:
                failures[f"websocket: {error!r}"[:200]] += 1
                await asyncio.sleep(0.05)


async def over_http2(address):
    """One connection for all of the time, with several requests at once."""
    reader, writer = await asyncio.open_connection(address, 443, ssl=context("h2"), server_hostname=HOST)
    connection, waiting, statuses = h2.connection.H2Connection(), {}, {}
    connection.initiate_connection()

    async def receive():
        while data := await reader.read(1 << 16):
            for event in connection.receive_data(data):
                if isinstance(event, h2.events.ResponseReceived):
                    statuses[event.stream_id] = dict(event.headers)[b":status"]
                elif isinstance(event, h2.events.DataReceived):
                    connection.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                elif isinstance(event, h2.events.StreamEnded | h2.events.StreamReset) and event.stream_id in waiting:
                    is_whole = isinstance(event, h2.events.StreamEnded)
                    waiting.pop(event.stream_id).set_result(statuses.pop(event.stream_id) if is_whole else event)
            writer.write(connection.data_to_send())
        for each in waiting.values():
            each.set_result("the connection has ended")

    async def post():
        assert not receiving.done(), "the connection has ended"
        stream = connection.get_next_available_stream_id()
        connection.send_headers(
            stream, [(":method", "POST"), (":scheme", "https"), (":authority", HOST), (":path", "/")]
        )
        connection.send_data(stream, b"order", end_stream=True)
        writer.write(connection.data_to_send())
        waiting[stream] = answer = asyncio.get_running_loop().create_future()
        assert await answer == b"200", answer.result()

    receiving = asyncio.create_task(receive())
    await asyncio.gather(*(repeat("http2", post) for _ in range(4)))
    writer.close()


def report():
    found = {"counts": counts, "failures": failures, "ended": ended_websockets, "releases": releases}
    print(json.dumps(found | {"serials": sorted(serials)}), flush=True)


async def main():
    global is_ending
    clients = asyncio.gather(
        *(over_http1(each, each == ADDRESSES[0]) for each in ADDRESSES), *(over_http2(each) for each in ADDRESSES)
    )
    while await asyncio.to_thread(sys.stdin.readline):
        report()
    is_ending = True
    await clients
    report()


uvloop.run(main())
