"""Opens the successor of a lasting link while that link still exists, so that its user hardly has to wait.

A direct link gets one when it stalls, before it counts as silent. A link in a tunnel gets one when the direct path
works again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from aiohttp import ClientWebSocketResponse

from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.tcp.state import TcpState
from shoal.rpc.paths import ManagerPaths
from shoal.rpc.websocket import MIN_CHECK_SECONDS, PING_PERIOD_SECONDS, FrameSocket

# plus a round trip: by then the answer to a ping or probe is overdue
STALL_SECONDS = PING_PERIOD_SECONDS + 0.3
# where only the outgoing direction is broken, the peer is still heard
STALL_TIMEOUTS = 2
FIRST_DIRECT_RETRY_SECONDS, MAX_DIRECT_RETRY_SECONDS = 5.0, 60.0
RETRY_SECONDS = 0.3
# less than the leader waits for the first message of a session
KEPT_SECONDS = 2.0

# takes the address, the path, and whether a tunnel will do. Raises ShoalError.
OpenWebSocket = Callable[[str, str, bool], Awaitable[ClientWebSocketResponse]]


def seconds_until_stall(state: TcpState) -> float:
    """Return when a link would count as stalled if nothing more arrived; 0 if it does now."""
    if state.timeouts_in_a_row >= STALL_TIMEOUTS:
        return 0.0
    return max(0.0, STALL_SECONDS + state.round_trip_us / 1e6 - state.unheard_seconds)


class Successors:
    """Watches links. It ends one whose successor is ready, and the link's user gets that when it connects again."""

    def __init__(self, paths: ManagerPaths, open_web_socket: OpenWebSocket) -> None:
        self._paths = paths
        self._open = open_web_socket
        self._ready: dict[tuple[str, str], ClientWebSocketResponse] = {}
        self._watches: set[asyncio.Task[None]] = set()

    def watch(self, link: FrameSocket, address: str, path: str) -> None:
        task = asyncio.create_task(self._replace(link, address, path), name="link successor")
        self._watches.add(task)
        task.add_done_callback(self._watches.discard)

    def is_ready(self, address: str, path: str) -> bool:
        return (address, path) in self._ready

    def take(self, address: str, path: str) -> ClientWebSocketResponse | None:
        return self._ready.pop((address, path), None)

    async def stop(self) -> None:
        await cancel_and_wait(*self._watches)

    async def _replace(self, link: FrameSocket, address: str, path: str) -> None:
        find_successor = self._await_direct_path if link.tunnel is not None else self._await_stall
        successor = await find_successor(link, address, path)
        if successor is None:
            return
        if self._ready.setdefault((address, path), successor) is successor:
            link.abort()
            await asyncio.sleep(KEPT_SECONDS)
            if self._ready.get((address, path)) is not successor:
                return
            del self._ready[address, path]
        await FrameSocket(successor).wait_closed()

    async def _await_direct_path(self, link: FrameSocket, address: str, path: str) -> ClientWebSocketResponse | None:
        backoff = Backoff(FIRST_DIRECT_RETRY_SECONDS, MAX_DIRECT_RETRY_SECONDS)
        while True:
            await asyncio.sleep(backoff.next_delay_seconds())
            if link.tcp_state() is None:
                return None
            with contextlib.suppress(ShoalError):
                return await self._open(address, path, False)

    async def _await_stall(self, link: FrameSocket, address: str, path: str) -> ClientWebSocketResponse | None:
        noted_losses = 0
        while (state := link.tcp_state()) is not None:
            if wait_seconds := seconds_until_stall(state):
                # what is repeated in vain is no sign of loss, but of a cut
                if state.lost_segments > noted_losses and not state.timeouts_in_a_row:
                    self._paths.note_loss(address, state.lost_segments - noted_losses)
                    noted_losses = state.lost_segments
                await asyncio.sleep(max(wait_seconds, MIN_CHECK_SECONDS))
                continue
            if self._paths.replaces_stalled_links:
                with contextlib.suppress(ShoalError):
                    successor = await self._open(address, path, True)
                    if (state := link.tcp_state()) is None or not seconds_until_stall(state):
                        return successor
                    await FrameSocket(successor).wait_closed()
            await asyncio.sleep(RETRY_SECONDS)
        return None
