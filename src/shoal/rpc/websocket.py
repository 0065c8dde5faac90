"""Links over a WebSocket, with detection of dead peers.

After a host or network failure nothing is acknowledged any more, whereas the kernel of a stopped or overloaded peer
still acknowledges what it receives. That distinguishes the two cases. Something to acknowledge is sent every second.
On most links the kernel sends it (TCP keep-alive), because a manager has thousands of them. It sends each probe only
once, so if one seems lost, a ping follows, which the kernel repeats. A ping also asks a process for a sign of life.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import socket
from collections.abc import Callable

import msgspec
from aiohttp import ClientError, ClientWebSocketResponse, WSMsgType, web

from shoal.core.dispatch.session_pace import SIGNS_BEFORE_SILENCE
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.tcp.state import TcpSocket, TcpState, read_tcp_state, try_tcp_option
from shoal.model.messages import Message
from shoal.rpc.link import LinkClosed, LinkSilent, PeerHangs
from shoal.rpc.tunnel import tunnel_of

MAX_FRAME_BYTES = 64 << 20
PING_PERIOD_SECONDS = 1.0
WATCH_PERIOD_SECONDS = 0.5
SILENCE_SECONDS = 3.0
STALLABLE_SILENCE_SECONDS = 15.0
# after so much silence a probe of the kernel or its answer seems lost
PROBE_LOST_SECONDS = 2.0
MIN_CHECK_SECONDS = 0.1
# a process that is asked has at least this long to answer, even if this one was suspended before
MIN_RESPONSE_SECONDS = 2.0
MAX_LATE_SECONDS = 1.0
# the kernel gives up later than we do: it doesn't say why a connection ended
KERNEL_SILENCE_SECONDS = SILENCE_SECONDS + 1.0
CLOSE_TIMEOUT_SECONDS = 1.0
# The first six repeats of a lost segment come at equal intervals instead of doubling ones (Linux 2.6.34).
_TCP_THIN_LINEAR_TIMEOUTS = 16

WebSocket = ClientWebSocketResponse | web.WebSocketResponse

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class FrameSocket:
    """Frames of bytes over a WebSocket, for links and between raft members.

    Args:
        web_socket: the connection.
        silence_timeout: returns how many seconds the peer may be silent although its kernel acknowledges data; called
            repeatedly. None: no limit.
        may_stall: the peer may stop reading for any length of time, because a person reads its output. The kernel's
            own timeout would count a full window as a dead peer, so it is disabled, and detection is slower.
        min_check_interval: returns the shortest time between liveness checks, in seconds; called repeatedly. For
            managers with thousands of links, which then notice a dead host later.
    """

    def __init__(
        self,
        web_socket: WebSocket,
        silence_timeout: Callable[[], float] | None = None,
        may_stall: bool = False,
        min_check_interval: Callable[[], float] = lambda: MIN_CHECK_SECONDS,
    ) -> None:
        self._web_socket = web_socket
        self._silence_timeout = silence_timeout
        self._min_check_interval = min_check_interval
        self._reason = ""
        self._silence_seconds = STALLABLE_SILENCE_SECONDS if may_stall else SILENCE_SECONDS
        self._socket: TcpSocket | None = web_socket.get_extra_info("socket")
        self.tunnel = tunnel_of(web_socket.get_extra_info)
        self._silent = False
        self._closing: asyncio.Task[None] | None = None
        if self._socket is not None:
            with contextlib.suppress(OSError):
                limit_ms = 0 if may_stall else int(KERNEL_SILENCE_SECONDS * 1000)
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try_tcp_option(self._socket, _TCP_THIN_LINEAR_TIMEOUTS, 1)
        self._pinging: asyncio.Task[None] | None = None
        self._next_check: asyncio.TimerHandle | None = None
        self._check_due_at = 0.0
        # when the peer was asked for a sign of life that it hasn't given yet
        self._pinged_at = math.inf
        self._watching: asyncio.Task[None] | None = None
        if may_stall:
            self._watching = asyncio.create_task(self._watch_stallable(), name="link watch")
            self._watching.add_done_callback(self._forget_watch)
        else:
            self._begin_probes()

    async def send(self, frame: bytes) -> None:
        """Send a frame; wait while the peer is too slow. Raises LinkClosed, LinkSilent."""
        try:
            await self._web_socket.send_bytes(frame, compress=0)
        except (ConnectionError, ClientError, RuntimeError) as error:
            raise self._ended(str(error)) from error

    async def receive(self) -> bytes:
        """Return the next frame. Raises LinkClosed when the peer has closed the link, LinkSilent when it is dead."""
        while True:
            try:
                message = await self._web_socket.receive()
            except (ConnectionError, ClientError, RuntimeError) as error:
                raise self._ended(str(error)) from error
            if message.type is WSMsgType.BINARY:
                data: bytes = message.data
                return data
            if message.type in (WSMsgType.PING, WSMsgType.PONG):
                continue
            raise self._ended(str(message.extra or "the peer closed the link"))

    def _ended(self, reason: str) -> LinkClosed:
        error = self._web_socket.exception()
        while error is not None and not (isinstance(error, OSError) and error.errno is not None):
            error = error.__cause__ or error.__context__
        if isinstance(error, OSError) and error.errno in (errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ENETUNREACH):
            self._silent = True
        if self._reason:
            return PeerHangs(self._reason)
        if self._silent or (self.tunnel is not None and self.tunnel.is_silent):
            return LinkSilent(f"nothing was acknowledged for {self._silence_seconds:g} s")
        return LinkClosed(f"the link is closed: {reason}")

    def _begin_probes(self) -> None:
        if self._socket is not None:
            with contextlib.suppress(OSError):
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
                    self._socket.setsockopt(socket.IPPROTO_TCP, option, 1)
        self._check_in(MIN_CHECK_SECONDS)

    def _check(self) -> None:
        """Close the link if the peer is dead or silent. Otherwise look again at the earliest time that it could be."""
        if self._web_socket.closed:
            return
        try:
            _, last_data_seconds, last_acknowledged_seconds = self._acknowledgements()
        except OSError:
            return
        now = asyncio.get_running_loop().time()
        timeout_seconds = self._silence_timeout() if self._silence_timeout is not None else math.inf
        ping_after_seconds = timeout_seconds / SIGNS_BEFORE_SILENCE
        # the kernel's clock is coarse; when the peer was asked, its last data was at least `ping_after_seconds` old
        has_answered = now - last_data_seconds > self._pinged_at - ping_after_seconds / 2
        if has_answered or now > self._check_due_at + MAX_LATE_SECONDS:
            # in the second case, this process was suspended itself and may have asked too long ago
            self._pinged_at = math.inf
        response_seconds = min(MIN_RESPONSE_SECONDS, timeout_seconds / 2)
        if last_data_seconds > timeout_seconds and now >= self._pinged_at + response_seconds:
            self._reason = f"the peer is alive, but has sent nothing for {timeout_seconds:g} s"
        unheard_seconds = min(last_data_seconds, last_acknowledged_seconds)
        if self._reason or unheard_seconds > SILENCE_SECONDS:
            self._silent = True
            self.abort()
            return
        must_ping = last_data_seconds >= ping_after_seconds and self._pinged_at == math.inf
        is_probe_lost = unheard_seconds >= PROBE_LOST_SECONDS
        if must_ping or is_probe_lost:
            self._pinging = asyncio.create_task(self._ping(), name="link ping")
        if must_ping:
            self._pinged_at = now
        host_limit_seconds = SILENCE_SECONDS if is_probe_lost else PROBE_LOST_SECONDS
        if self._pinged_at == math.inf:
            process_wait_seconds = ping_after_seconds - last_data_seconds
        else:
            process_wait_seconds = max(timeout_seconds - last_data_seconds, self._pinged_at + response_seconds - now)
        wait_seconds = min(max(host_limit_seconds - unheard_seconds, self._min_check_interval()), process_wait_seconds)
        self._check_in(max(wait_seconds, MIN_CHECK_SECONDS))

    def _check_in(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        self._check_due_at = loop.time() + seconds
        self._next_check = loop.call_at(self._check_due_at, self._check)

    async def _ping(self) -> None:
        with contextlib.suppress(OSError, ClientError, RuntimeError):
            await self._web_socket.ping()

    async def _watch_stallable(self) -> None:
        """Close the link if data stays unacknowledged. A full window is fine, so something must be in flight."""
        loop = asyncio.get_running_loop()
        pinged_at = loop.time()
        while not self._web_socket.closed:
            await asyncio.sleep(WATCH_PERIOD_SECONDS)
            try:
                unacknowledged, _, last_acknowledged_seconds = self._acknowledgements()
                if unacknowledged and last_acknowledged_seconds > STALLABLE_SILENCE_SECONDS:
                    self._silent = True
                    self.abort()
                    return
                if not unacknowledged and loop.time() - pinged_at >= PING_PERIOD_SECONDS:
                    pinged_at = loop.time()
                    await self._web_socket.ping()
            except (OSError, ClientError, RuntimeError):
                return

    def _forget_watch(self, _: asyncio.Task[None]) -> None:
        """A cancelled task's traceback refers to this object: the cycle would keep the buffers of TLS for long."""
        self._watching = None

    def _acknowledgements(self) -> tuple[int, float, float]:
        """Return the number of unacknowledged segments, and the seconds since the last data and acknowledgement."""
        if self._socket is None:
            return 0, 0.0, 0.0
        state = read_tcp_state(self._socket)
        return state.unacknowledged_segments, state.last_data_ms / 1000, state.last_acknowledgement_ms / 1000

    def tcp_state(self) -> TcpState | None:
        """Return what the kernel knows about the connection; None once the link is closed."""
        if self._socket is None or self._web_socket.closed:
            return None
        try:
            return read_tcp_state(self._socket)
        except OSError:
            return None

    def abort(self) -> None:
        """Close at once, without a closing handshake."""
        if self._socket is None:
            return
        with contextlib.suppress(OSError), socket.socket(fileno=os.dup(self._socket.fileno())) as duplicate:
            duplicate.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the link for both ends."""
        if self._closing is None:
            if self._watching is not None:
                self._watching.cancel()
            if self._next_check is not None:
                self._next_check.cancel()
            self._closing = asyncio.create_task(self._close(), name="link close")

    async def _close(self) -> None:
        with contextlib.suppress(TimeoutError, ConnectionError, ClientError, RuntimeError):
            async with asyncio.timeout(CLOSE_TIMEOUT_SECONDS):
                await self._web_socket.close()

    async def wait_closed(self) -> None:
        """Return when the link is closed and its background tasks have ended."""
        self.close()
        assert self._closing is not None, "close was called"
        await cancel_and_wait(self._watching, self._pinging)
        await asyncio.wait({self._closing})


class WebSocketLink:
    """One end of a link between nodes. Arguments as for FrameSocket."""

    def __init__(
        self,
        web_socket: WebSocket,
        silence_timeout: Callable[[], float] | None = None,
        min_check_interval: Callable[[], float] = lambda: MIN_CHECK_SECONDS,
    ) -> None:
        self.notices_silence = silence_timeout is not None
        self.frames = FrameSocket(web_socket, silence_timeout, min_check_interval=min_check_interval)
        # the address of the manager that passes this link on, if this node has opened it through a tunnel
        self.intermediary = self.frames.tunnel.intermediary if self.frames.tunnel is not None else ""

    async def send(self, message: Message) -> None:
        """Send a message; wait while the peer is too slow. Raises LinkClosed."""
        await self.frames.send(_encoder.encode(message))

    async def receive(self) -> Message:
        """Return the next message. Raises LinkClosed when the peer has closed the link, LinkSilent when it is dead."""
        return _decoder.decode(await self.frames.receive())

    def close(self) -> None:
        """Close the link for both ends."""
        self.frames.close()

    async def wait_closed(self) -> None:
        """Return when the link is closed and its background tasks have ended."""
        await self.frames.wait_closed()
