"""Linearizable reads of this member (thesis 6.4): which wait, which rounds are pending, which may be answered.

One round of heartbeats confirms all reads that waited when it started. A round can get lost without notice (with a
message or the leader), so it is repeated after an election timeout and when the leader changes.
"""

from __future__ import annotations

import asyncio
import os

from shoal.raft.core.messages import ReadState

NONCE_BYTES = 8


class PendingReads:
    """The reads of a member.

    Args:
        raft_id: of this member. It makes contexts unique across members, and a nonce does so across restarts: otherwise
            a leader could confuse their rounds.
        timeout_ticks: after this time a round counts as lost.
    """

    def __init__(self, raft_id: int, timeout_ticks: int) -> None:
        self._prefix = f"{raft_id:x}-{os.urandom(NONCE_BYTES).hex()}-"
        self._timeout_ticks = timeout_ticks
        self._number = 0
        self._next: list[asyncio.Future[int]] = []
        # By context, the oldest first. Each round includes the reads of earlier ones, which may still be answered.
        self._rounds: dict[bytes, list[asyncio.Future[int]]] = {}
        self._requested_at_tick = 0
        self._is_lost = False
        self._confirmed: list[tuple[int, asyncio.Future[int]]] = []

    def add(self) -> asyncio.Future[int]:
        """Add a read, which waits for the next round."""
        read: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._next.append(read)
        return read

    def request_again(self) -> None:
        """Repeat the pending round, because a new leader doesn't know it."""
        self._is_lost = bool(self._rounds)

    def begin_round(self, tick: int) -> bytes | None:
        """Return the context of a round to start now, or None."""
        if self._rounds and not self._is_lost and tick - self._requested_at_tick < self._timeout_ticks:
            return None
        carried = list(self._rounds.values())[-1] if self._rounds else []
        waiting = [read for read in (*carried, *self._next) if not read.done()]
        self._next, self._is_lost = [], False
        if not waiting:
            self._rounds.clear()
            return None
        self._number += 1
        self._requested_at_tick = tick
        context = f"{self._prefix}{self._number}".encode()
        self._rounds[context] = waiting
        return context

    def confirm(self, response: ReadState) -> None:
        """Handle the answer to a round; it confirms earlier rounds, too."""
        if response.context not in self._rounds:
            return
        while self._rounds:
            context = next(iter(self._rounds))
            self._confirmed.extend((response.index, read) for read in self._rounds.pop(context))
            if context == response.context:
                return

    def release(self, applied: int) -> None:
        """Answer the confirmed reads whose index is applied."""
        still = []
        for index, read in self._confirmed:
            if read.done():
                continue
            if index > applied:
                still.append((index, read))
            else:
                read.set_result(applied)
        self._confirmed = still

    def fail(self, error: Exception) -> None:
        """Raise `error` in all waiting tasks."""
        reads = [*self._next, *(read for waiting in self._rounds.values() for read in waiting)]
        reads.extend(read for _, read in self._confirmed)
        self._next, self._rounds, self._confirmed = [], {}, []
        for read in reads:
            if not read.done():
                read.set_exception(error)
