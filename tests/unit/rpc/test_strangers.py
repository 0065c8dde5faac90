"""Connections to the node port without a certificate are limited in size, duration and number."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from shoal.model.states import Role
from shoal.rpc import listener
from shoal.rpc.port import Admits, NodePort, PortRoute
from shoal.rpc.tls import client_context, server_context, unverified_context
from tests.unit.event_loop import on_uvloop
from tests.unit.rpc.test_node_port import CLUSTER, ROOT, make_files

HEAD = b"POST /echo HTTP/1.1\r\nHost: node\r\n"
REQUEST = HEAD + b"Content-Length: 2\r\n\r\nhi"


class Clients:
    def __init__(self, port: int, node: ssl.SSLContext) -> None:
        self.port, self.node = port, node
        self.writers: dict[asyncio.StreamReader, asyncio.StreamWriter] = {}

    async def connect(
        self, context: ssl.SSLContext | None, data: bytes = b"", source: str = "127.0.0.1"
    ) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=context, local_addr=(source, 0))
        self.writers[reader] = writer
        writer.write(data)
        return reader


@contextlib.asynccontextmanager
async def serving(folder: Path, node_count: int = 0) -> AsyncIterator[Clients]:
    async def echo(request: web.Request, _identity: object) -> web.Response:
        return web.Response(text=f"{len(await request.read())} bytes")

    async def admit(*_: object) -> None:
        pass

    files = make_files(folder / "node", ROOT, "m", Role.MANAGER)
    port = NodePort([PortRoute("POST", "/echo", Admits.ANYONE, echo)], CLUSTER, admit, lambda: node_count)
    await port.start("127.0.0.1", 0, server_context(files))
    clients = Clients(port.port, client_context(files))
    clients.node.check_hostname = False
    try:
        async with asyncio.timeout(20):
            yield clients
    finally:
        for writer in clients.writers.values():
            writer.transport.abort()
        await port.stop()


async def until_closed(reader: asyncio.StreamReader) -> bytes:
    try:
        return await reader.read()
    except OSError:
        return b""


@on_uvloop
async def test_only_nodes_may_send_much(tmp_path: Path) -> None:
    async with serving(tmp_path) as clients:
        assert (await until_closed(await clients.connect(unverified_context(), REQUEST))).endswith(b"2 bytes")
        for announced in (b"Content-Length: 100000\r\n\r\n", b"Content-Length: 1\r\nContent-Encoding: gzip\r\n\r\n"):
            refused = await clients.connect(unverified_context(), HEAD + announced)
            await refused.readuntil(b"without a certificate, send at most")
        chunked = HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + (b"1000\r\n" + bytes(4096) + b"\r\n") * 100
        for excessive in (chunked + b"0\r\n\r\n", HEAD + (b"A: " + b"a" * 5000 + b"\r\n") * 100):
            assert await until_closed(await clients.connect(unverified_context(), excessive)) == b""
        await (await clients.connect(clients.node, chunked + b"0\r\n\r\n")).readuntil(b"409600 bytes")


@on_uvloop
async def test_only_nodes_may_stay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(tmp_path) as clients:
        monkeypatch.setattr(listener, "MAX_STRANGER_SECONDS", 1.0)
        node = await clients.connect(clients.node)
        strangers = [await clients.connect(unverified_context(), part) for part in (b"", HEAD, REQUEST[:-1])]
        for stranger in (*strangers, await clients.connect(None)):
            assert await until_closed(stranger) == b""
        clients.writers[node].write(REQUEST)
        await node.readuntil(b"2 bytes")


@pytest.mark.parametrize("node_count", [0, 3])
@on_uvloop
async def test_one_host_cannot_keep_others_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node_count: int
) -> None:
    monkeypatch.setattr(listener, "MAX_STRANGERS", 4)
    monkeypatch.setattr(listener, "GRACE_SECONDS", 60.0)
    async with serving(tmp_path, node_count) as clients:
        crowd = [await clients.connect(None, source="127.0.0.2") for _ in range(5 + node_count)]
        assert await until_closed(crowd[-1]) == b""
        await (await clients.connect(clients.node, REQUEST)).readuntil(b"2 bytes")
        assert await until_closed(crowd[0]) == b""
        assert not any(each.at_eof() for each in crowd[1:-1])
