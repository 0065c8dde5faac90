"""Carries the client's requests to the real API of whichever simulated manager leads."""

from __future__ import annotations

import asyncio
import io
import socket
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Any

from aiohttp import web

from shoal.api.application import make_application
from shoal.client.connection import DaemonUnreachable
from shoal.client.exchange import Body, Response, exchange
from shoal.model.containers.volume import Volume
from shoal.model.states import LocalNodeState
from tests.doubles.daemon import MemoryDaemon, MemoryManager
from tests.sim.cluster.light.leadership import Term
from tests.sim.swarm.world import World


class _ServerEnd(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.written, self.has_news, self._is_closed = bytearray(), asyncio.Event(), False

    def write(self, data: bytes) -> None:
        self.written += data
        self.has_news.set()

    def is_closing(self) -> bool:
        return self._is_closed

    def close(self, *_: object) -> None:
        self._is_closed = True
        self.has_news.set()


class _Reader(io.RawIOBase):
    """Lets time pass while it waits for a response."""

    def __init__(self, world: World, server_end: _ServerEnd) -> None:
        self._world, self._end = world, server_end

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        with self._world.lock:
            while not (self._end.written or self._end.is_closing()):
                self._end.has_news.clear()
                self._world.run(self._end.has_news.wait())
            data = self._end.written[: len(buffer)]
            del self._end.written[: len(data)]
        buffer[: len(data)] = data
        return len(data)


class _ClientEnd(socket.socket):
    """The client demands a socket, but this one is never connected."""

    def __init__(self, world: World, term: Term, handler: asyncio.Protocol) -> None:
        super().__init__(socket.AF_UNIX)
        self._world, self._handler, self._server_end = world, handler, _ServerEnd()
        self._context = term.process.context.copy()
        term.host.died.add_done_callback(self._server_end.close, context=world.loop.neutral)
        self._tell_server(handler.connection_made, self._server_end)

    def _tell_server(self, callback: Any, argument: object) -> None:
        self._world.loop.call_soon(callback, argument, context=self._context)

    def sendall(self, data: bytes) -> None:
        self._tell_server(self._handler.data_received, data)

    def makefile(self, *_: object) -> _Reader:
        return _Reader(self._world, self._server_end)

    def close(self) -> None:
        self._tell_server(self._handler.connection_lost, None)
        super().close()


class _Manager(MemoryManager):
    def __init__(self, world: World, term: Term) -> None:
        super().__init__(term.store, term.control, term.host.node_id)
        self.leader, self._host, self._leadership = term.leader, term.host, world.leadership
        self._hosts = {host.node_id: host for host in world.hosts}
        self.remote_containers.find_volumes = self._find_volumes

    async def _find_volumes(self, node_id: str, patterns: Sequence[str]) -> tuple[Volume, ...]:
        volumes = self._hosts[node_id].engine.volumes.local() if node_id in self._hosts else ()
        return tuple(volume for volume in volumes if any(fnmatchcase(volume.name, pattern) for pattern in patterns))

    def reachability(self, node_id: str) -> str:
        is_reached = any(host.node_id == node_id for host in self._leadership.reached_by(self._host))
        return "reachable" if is_reached else "unreachable"


class Api:
    def __init__(self, world: World) -> None:
        self._world = world
        self._runners: dict[Term, web.AppRunner] = {}

    def send(self, method: str, target: str, body: Body, headers: dict[str, str], _seconds: object) -> Response:
        """Stands in for `Client._send`."""
        with self._world.lock:
            if (term := self._world.elected()) is None:
                raise DaemonUnreachable("no simulated manager leads")
            connection = _ClientEnd(self._world, term, self._runner_of(term).server())
            try:
                return exchange(connection, method, target, {**headers, "Host": "shoal", "Connection": "close"}, body)
            except OSError as error:
                raise DaemonUnreachable(f"{term.host.name} has died: {error}") from error

    def _runner_of(self, term: Term) -> web.AppRunner:
        if term not in self._runners:
            daemon = MemoryDaemon(term.host.clock)
            daemon.ids, daemon.node_id, daemon.state = term.host.ids, term.host.node_id, LocalNodeState.ACTIVE
            daemon.the_manager = _Manager(self._world, term)
            self._runners[term] = web.AppRunner(make_application(daemon), handle_signals=False, access_log=None)
            self._world.run(self._runners[term].setup())
        return self._runners[term]
