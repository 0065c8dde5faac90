"""Forwards TCP connections and UDP datagrams from a port on IPv6 to an IPv4 address, on one event loop.

Part of the proxy process, which imports the standard library only, so that it stays small.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import time
from collections import OrderedDict
from typing import Any, cast

BACKLOG = 512
DATAGRAM_BYTES = 65_535
DATAGRAMS_PER_ROUND = 64
UDP_IDLE_SECONDS = 120.0
MAX_UDP_FLOWS = 4096
CONNECT_SECONDS = 10.0
RESET_ON_CLOSE = struct.pack("ii", 1, 0)
# from linux/ipv6.h; Python defines them only if the C library does
IPV6_RECVPKTINFO, IPV6_PKTINFO = 49, 50

Target = tuple[str, int]


def listening_socket(kind: socket.SocketKind, port: int, address: str = "::") -> socket.socket:
    """Return a socket on one or all IPv6 addresses of this host, and on none of IPv4. Raises OSError."""
    made = socket.socket(socket.AF_INET6, kind | socket.SOCK_NONBLOCK)
    try:
        made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.bind((address, port))
        if kind == socket.SOCK_STREAM:
            made.listen(BACKLOG)
        else:
            made.setsockopt(socket.IPPROTO_IPV6, IPV6_RECVPKTINFO, 1)
    except OSError:
        made.close()
        raise
    return made


class _ProxyEnd(asyncio.Protocol):
    """One end of a forwarded connection. What arrives goes to the other end, no faster than that end can send it on."""

    def __init__(self) -> None:
        self.other: _ProxyEnd | None = None
        self.transport: asyncio.Transport | None = None
        self._has_ended = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.write(data)

    def eof_received(self) -> bool:
        self._has_ended = True
        other = self.other
        if other is None or other.transport is None or other._has_ended:
            # closing sends what is left, and `connection_lost` then closes the other end
            return False
        with contextlib.suppress(OSError, RuntimeError):
            other.transport.write_eof()
        # the other direction may go on
        return True

    def pause_writing(self) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        other, self.other = self.other, None
        if other is not None and other.transport is not None:
            other.other = None
            if error is not None:
                reset(other.transport)
            else:
                other.transport.close()


def reset(transport: asyncio.Transport) -> None:
    """Abort a connection, so that the peer sees a failure."""
    made = transport.get_extra_info("socket")
    if made is not None:
        with contextlib.suppress(OSError):
            made.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    transport.abort()


class _ClientEnd(_ProxyEnd):
    """The client's end. It does not read until the target has accepted the connection."""

    def __init__(self, forward: TcpForward) -> None:
        super().__init__()
        self._forward = forward

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        # later, because Python 3.11.2 starts reading after this call even if it paused
        asyncio.get_running_loop().call_soon(self._wait)

    def _wait(self) -> None:
        if self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()
            self._forward.begin(self)

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._forward.flows.discard(self)


class TcpForward:
    """A port whose connections go to `target`. Established ones survive `close`, as they do in the routing mesh."""

    def __init__(self, port: int, target: Target, address: str = "::") -> None:
        self.target = target
        self.flows: set[_ProxyEnd] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._socket = listening_socket(socket.SOCK_STREAM, port, address)
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        """Start accepting."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: _ClientEnd(self), sock=self._socket, backlog=BACKLOG)

    def begin(self, client: _ProxyEnd) -> None:
        """Connect an accepted client to the target."""
        self.flows.add(client)
        task = asyncio.get_running_loop().create_task(self._connect(client))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, client: _ProxyEnd) -> None:
        assert client.transport is not None, "it was accepted"
        inner = _ProxyEnd()
        # before connecting, as the target may be the first to send
        inner.other = client
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                transport, _ = await asyncio.get_running_loop().create_connection(lambda: inner, *self.target)
        except OSError:
            reset(client.transport)
            return
        if client.transport.is_closing():
            transport.abort()
            return
        client.other = inner
        client.transport.resume_reading()

    def close(self) -> None:
        """Stop accepting."""
        if self._server is not None:
            self._server.close()


class _UdpFlow:
    """The datagrams from one client to one address of this host, and the socket that forwards them."""

    def __init__(self, client: tuple[Any, ...], reply: list[tuple[int, int, bytes]], target: Target) -> None:
        self.client = client
        self.reply = reply
        self.last_seconds = time.monotonic()
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        try:
            self.socket.connect(target)
        except OSError:
            self.socket.close()
            raise


class UdpForward:
    """A port whose datagrams go to `target`. Replies leave from the address that the client has sent to."""

    def __init__(self, port: int, target: Target, address: str = "::") -> None:
        self.target = target
        self._flows: OrderedDict[tuple[Any, ...], _UdpFlow] = OrderedDict()
        self._socket = listening_socket(socket.SOCK_DGRAM, port, address)

    async def start(self) -> None:
        """Start receiving."""
        asyncio.get_running_loop().add_reader(self._socket.fileno(), self._receive)

    def _receive(self) -> None:
        for _ in range(DATAGRAMS_PER_ROUND):
            try:
                data, ancillary, _flags, client = self._socket.recvmsg(DATAGRAM_BYTES, socket.CMSG_SPACE(20))
            except OSError:
                return
            reply = [item for item in ancillary if item[0] == socket.IPPROTO_IPV6 and item[1] == IPV6_PKTINFO]
            key = (client, reply[0][2] if reply else b"")
            flow = self._flows.get(key)
            if flow is None:
                flow = self._open(key, client, reply)
                if flow is None:
                    continue
            self._flows.move_to_end(key)
            flow.last_seconds = time.monotonic()
            # a refusal of an earlier datagram is reported when the next one is sent
            for _attempt in range(2):
                try:
                    flow.socket.send(data)
                except ConnectionRefusedError:
                    continue
                except OSError:
                    pass
                break

    def _open(
        self, key: tuple[Any, ...], client: tuple[Any, ...], reply: list[tuple[int, int, bytes]]
    ) -> _UdpFlow | None:
        self.expire()
        if len(self._flows) >= MAX_UDP_FLOWS:
            self._drop(next(iter(self._flows)))
        try:
            flow = _UdpFlow(client, reply, self.target)
        except OSError:
            return None
        self._flows[key] = flow
        asyncio.get_running_loop().add_reader(flow.socket.fileno(), self._pass_reply, flow)
        return flow

    def _pass_reply(self, flow: _UdpFlow) -> None:
        for _ in range(DATAGRAMS_PER_ROUND):
            try:
                data = flow.socket.recv(DATAGRAM_BYTES)
            except OSError:
                return
            flow.last_seconds = time.monotonic()
            with contextlib.suppress(OSError):
                self._socket.sendmsg([data], flow.reply, 0, flow.client)

    def expire(self) -> None:
        """Forget flows that have been silent for long. They are sorted by the time of the client's last datagram."""
        limit = time.monotonic() - UDP_IDLE_SECONDS
        for key, flow in list(self._flows.items()):
            if flow.last_seconds > limit:
                break
            self._drop(key)

    def _drop(self, key: tuple[Any, ...]) -> None:
        flow = self._flows.pop(key)
        asyncio.get_running_loop().remove_reader(flow.socket.fileno())
        flow.socket.close()

    def close(self) -> None:
        """Stop, and forget all flows."""
        asyncio.get_running_loop().remove_reader(self._socket.fileno())
        self._socket.close()
        for key in list(self._flows):
            self._drop(key)
