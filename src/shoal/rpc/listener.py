"""Accepts the TLS connections of the node port, and limits those of strangers in number, size and duration.

A connection is a stranger's from the moment it is accepted until its handshake has shown a certificate of the swarm.
asyncio's servers tell of a connection only after the handshake, so this module accepts connections itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from typing import cast

from shoal.lib.tcp.short_queues import keep_queue_short
from shoal.rpc.tunnel import TunnelEnd

MAX_STRANGERS = 1024
MAX_STRANGER_BYTES = 64 << 10
MAX_STRANGER_SECONDS = 60.0
# so that many hosts that join at once don't interrupt each other's handshakes
GRACE_SECONDS = 5.0
# In each round of the event loop. Every connection brings milliseconds of work, for which consensus has to wait.
ACCEPTS_AT_ONCE = 16
ACCEPT_RETRY_SECONDS = 1.0

MakeProtocol = Callable[[], asyncio.Protocol]


class Listener:
    """Serves one listening socket at a time. `make_protocol` creates the server's side of a connection.

    There is a place for each of the swarm's `node_count` nodes besides those for strangers: after an election, all of
    them may be in their handshakes at once, and one that is turned away tries the other managers in vain.
    """

    def __init__(self, make_protocol: MakeProtocol, node_count: Callable[[], int]) -> None:
        self._node_count = node_count
        self._make_protocol = make_protocol
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket | None = None
        self._context: ssl.SSLContext | None = None
        # oldest first
        self._strangers: dict[_Connection, None] = {}
        self._handshakes: set[asyncio.Task[None]] = set()

    @property
    def port(self) -> int:
        """The port number."""
        assert self._socket is not None, "the listener is open"
        return int(self._socket.getsockname()[1])

    def open(self, listening: socket.socket, context: ssl.SSLContext) -> None:
        """Accept connections from a socket, which now belongs to the listener."""
        listening.setblocking(False)
        self._socket = listening
        self._context = context
        self._watch(listening, context)

    def close(self) -> None:
        """Close the listening socket. Connections stay open."""
        if self._socket is not None:
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
            self._socket = None

    async def stop(self) -> None:
        """Close the listening socket and the connections of strangers."""
        self.close()
        for stranger in tuple(self._strangers):
            stranger.drop()
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    def _watch(self, listening: socket.socket, context: ssl.SSLContext) -> None:
        if listening is self._socket:
            self._loop.add_reader(listening.fileno(), self._accept, listening, context)

    def _accept(self, listening: socket.socket, context: ssl.SSLContext) -> None:
        for _ in range(ACCEPTS_AT_ONCE):
            try:
                accepted, (host, *_) = listening.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:
                # out of descriptors or memory: the socket would be reported as readable without a pause
                self._loop.remove_reader(listening.fileno())
                self._loop.call_later(ACCEPT_RETRY_SECONDS, self._watch, listening, context)
                return
            self._serve(accepted, host, context)

    def serve_tunnel(self, tunnel: TunnelEnd) -> None:
        """Serve the connection in a tunnel as if its origin had connected to this listener."""
        assert self._context is not None, "the listener has been opened"
        self._serve(tunnel.connection, tunnel.origin, self._context, tunnel)

    def _serve(
        self, accepted: socket.socket, host: str, context: ssl.SSLContext, tunnel: TunnelEnd | None = None
    ) -> None:
        if not self._free_capacity(host):
            accepted.close()
            return
        connection = _Connection(accepted, host, self._make_protocol, self._strangers)
        connection.tunnel = tunnel
        handshake = self._loop.create_task(connection.shake_hands(context), name="node port handshake")
        self._handshakes.add(handshake)
        handshake.add_done_callback(self._handshakes.discard)

    def _free_capacity(self, host: str) -> bool:
        """Return whether there is room for another stranger. The host with the most connections gives way first."""
        if len(self._strangers) < MAX_STRANGERS + self._node_count():
            return True
        counts = Counter(stranger.host for stranger in self._strangers)
        oldest = max(self._strangers, key=lambda stranger: counts[stranger.host])
        if counts[oldest.host] <= counts[host] + 1 and self._loop.time() - oldest.accepted_at < GRACE_SECONDS:
            return False
        oldest.drop()
        return True


class _Connection(asyncio.Protocol):
    """Passes a connection on to the server's protocol, and is in `strangers` for as long as it is a stranger's."""

    _protocol: asyncio.Protocol
    # keeps it known to `tunnel_of`, for requests that are read after the tunnel has ended
    tunnel: TunnelEnd | None = None

    def __init__(
        self, accepted: socket.socket, host: str, make_protocol: MakeProtocol, strangers: dict[_Connection, None]
    ) -> None:
        loop = asyncio.get_running_loop()
        self.host = host
        self.accepted_at = loop.time()
        self._socket = accepted
        self._make_protocol = make_protocol
        self._strangers = strangers
        self._transport: asyncio.Transport | None = None
        self._bytes_left: int | None = MAX_STRANGER_BYTES
        self._deadline = loop.call_later(MAX_STRANGER_SECONDS, self.drop)
        strangers[self] = None

    async def shake_hands(self, context: ssl.SSLContext) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, self._socket, ssl=context)
        except OSError:
            self._release()

    def drop(self) -> None:
        self._release()
        if self._transport is not None:
            self._transport.abort()
            return
        # the handshake fails, and the event loop closes the socket
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _release(self) -> None:
        self._deadline.cancel()
        self._strangers.pop(self, None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports don't inherit from asyncio's
        self._transport = cast("asyncio.Transport", transport)
        if transport.get_extra_info("peercert"):
            self._bytes_left = None
            keep_queue_short(transport.get_extra_info("socket"))
            self._release()
        self._protocol = self._make_protocol()
        self._protocol.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._bytes_left is not None:
            self._bytes_left -= len(data)
            if self._bytes_left < 0:
                self.drop()
                return
        self._protocol.data_received(data)

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received() if self._transport is not None else None

    def connection_lost(self, exc: Exception | None) -> None:
        self._release()
        if self._transport is not None:
            self._protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
