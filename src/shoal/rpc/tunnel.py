"""Tunnels: a manager passes a node's connection on to another manager, which that node can't reach itself.

    node --- TUNNEL_PATH ---> intermediary --- TUNNEL_EXIT_PATH ---> target

Both hops are links of frames, so each notices a dead host. The frames carry the node's own TLS connection with the
target. At both ends, that connection runs over a pair of sockets on loopback, and is treated like any other.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Coroutine
from typing import Any
from weakref import WeakValueDictionary

from shoal.lib.supervise import cancel_and_wait
from shoal.rpc.link import Frames, LinkClosed, LinkSilent

TUNNEL_PATH = "/tunnel"
TUNNEL_EXIT_PATH = "/tunnel/exit"
PIECE_BYTES = 64 << 10
MAX_TUNNEL_FRAME_BYTES = 2 * PIECE_BYTES
LOOPBACK_SECONDS = 1.0
# from the intermediary: the host beyond it is silent
_SILENCE_NOTICE = b""

# by the local and the remote address of their connections, which is all that aiohttp tells about a connection
_ends: WeakValueDictionary[tuple[object, object], TunnelEnd] = WeakValueDictionary()


class TunnelEnd:
    """One end of a tunnel. Raises OSError.

    Attributes:
        connection: the socket for TLS, which its user closes.
        intermediary: at the node, the address of the manager that passes the connection on.
        origin: at the target, the node's host as the intermediary sees it.
        is_silent: the tunnel has ended because a host on the way no longer answers.
    """

    def __init__(self, hop: Frames, *, intermediary: str = "", origin: str = "") -> None:
        self._hop = hop
        self.intermediary = intermediary
        self.origin = origin
        self.is_silent = False
        self.connection, self._own = _loopback_pair()
        _ends[self.connection.getsockname(), self.connection.getpeername()] = self

    async def carry(self) -> None:
        """Carry bytes until the connection or the hop ends."""
        try:
            await _until_either_ends(self._send(), self._receive())
        finally:
            self._own.close()
            self._hop.close()

    def close(self) -> None:
        """Give up a tunnel whose connection was never used."""
        self.connection.close()

    async def _send(self) -> None:
        with contextlib.suppress(OSError):
            while data := await asyncio.get_running_loop().sock_recv(self._own, PIECE_BYTES):
                # `_receive` ends the tunnel, after it has delivered what came before
                with contextlib.suppress(LinkClosed):
                    await self._hop.send(data)

    async def _receive(self) -> None:
        try:
            while (data := await self._hop.receive()) != _SILENCE_NOTICE:
                with contextlib.suppress(OSError):
                    await asyncio.get_running_loop().sock_sendall(self._own, data)
            self.is_silent = True
        except LinkClosed as error:
            self.is_silent = isinstance(error, LinkSilent)


def tunnel_of(get_extra_info: Callable[[str], object]) -> TunnelEnd | None:
    """Return the tunnel that carries a connection, given that method of its transport."""
    return _ends.get((get_extra_info("sockname"), get_extra_info("peername"))) if _ends else None


async def pass_on(one: Frames, other: Frames) -> None:
    """Join the two hops of a tunnel until either ends."""

    async def forward(source: Frames, target: Frames) -> None:
        frame = None
        while frame != _SILENCE_NOTICE:
            try:
                frame = await source.receive()
            except LinkSilent:
                frame = _SILENCE_NOTICE
            except LinkClosed:
                return
            # the other direction ends the tunnel, after it has delivered what came before
            with contextlib.suppress(LinkClosed):
                await target.send(frame)

    await _until_either_ends(forward(one, other), forward(other, one))


async def _until_either_ends(*directions: Coroutine[Any, Any, None]) -> None:
    tasks = [asyncio.create_task(each, name="tunnel direction") for each in directions]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(*tasks)
    for task in done:
        task.result()


def _loopback_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets. They use TCP, since links ask it how long their peer has been silent."""
    with socket.create_server(("127.0.0.1", 0)) as listening, contextlib.ExitStack() as opened:
        listening.settimeout(LOOPBACK_SECONDS)
        one = opened.enter_context(socket.create_connection(listening.getsockname(), LOOPBACK_SECONDS))
        other = opened.enter_context(listening.accept()[0])
        if other.getpeername() != one.getsockname():
            raise ConnectionError("another program has connected to the end of a tunnel")
        for end in (one, other):
            end.setblocking(False)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opened.pop_all()
    return one, other
