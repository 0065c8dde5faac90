"""Listens on the loopback of the builder's network namespace, and connects it with servers on the host's loopback."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterable
from contextlib import closing, suppress
from functools import partial

import structlog

from shoal.lib.supervise import cancel_and_wait, gather
from shoal.network.kernel import namespace

_log = structlog.get_logger(__name__)

LOOPBACK = "127.0.0.1"
BACKLOG = 64
# the steps of a build can connect, too
MAX_RELAYED_CONNECTIONS = 128
_READ_BYTES = 1 << 16


def listen_beside(pid: int, host: str = LOOPBACK, port: int = 0) -> socket.socket:
    """Listen in the network namespace of a process. Blocking; called in a thread. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    descriptors = [os.open(f"/proc/{pid}/ns/net", os.O_RDONLY | os.O_CLOEXEC), namespace.open_current()]
    try:
        if os.path.samestat(*map(os.fstat, descriptors)):
            return socket.create_server((host, port), family=family, backlog=BACKLOG)
        with namespace.entered(*descriptors):
            return socket.create_server((host, port), family=family, backlog=BACKLOG)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


class LoopbackRelay:
    """Lets a builder in a container reach a proxy or a mirror that listens on the host's loopback, and nothing else."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()

    async def start(self, pid: int, servers: Iterable[tuple[str, int]]) -> None:
        """Offer the host's servers under the same addresses in the network namespace of a process."""
        for host, port in servers:
            try:
                listener = await asyncio.to_thread(listen_beside, pid, LOOPBACK if host == "localhost" else host, port)
            except OSError as error:
                _log.warning("the builder can't reach a server", server=f"{host}:{port}", reason=error.strerror)
            else:
                self._servers.append(await asyncio.start_server(partial(self._accept, host, port), sock=listener))

    async def stop(self) -> None:
        """Close all sockets, which keep the namespace alive."""
        while self._servers:
            self._servers.pop().close()
        await cancel_and_wait(*self._connections)

    def _accept(self, host: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= MAX_RELAYED_CONNECTIONS:
            writer.close()
            return
        task = asyncio.create_task(_relay(host, port, reader, writer), name="relay for the builder")
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)


async def _relay(host: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        server_reader, server_writer = await asyncio.open_connection(host, port)
        with closing(server_writer):
            await gather(_copy(reader, server_writer), _copy(server_reader, writer))


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    try:
        while data := await source.read(_READ_BYTES):
            target.write(data)
            await target.drain()
        target.write_eof()
    except (OSError, RuntimeError):  # uvloop raises the latter for a connection that is closed
        target.close()
