"""Sends the probes of one path, and keeps what their answers have shown."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

from shoal.core.paths import history, sizes
from shoal.core.paths.history import PathHistory, Probe
from shoal.core.paths.sizes import SizeCheck
from shoal.model.base import replace
from shoal.model.status.paths import MeasuredPath, PathState

SEQUENCES = 1 << 16
# The first check that finds a limit makes the node send smaller packets. The next one shows whether that has helped.
FAILED_CHECKS_OF_FAULT = 2
# A probe must not begin WireGuard's handshake before the other end is ready, since the next attempt comes 5 s later.
HANDSHAKE_SECONDS = 6.0


class Echo(NamedTuple):
    sequence: int
    round_trip_ms: float


class SizePassed(NamedTuple):
    """`skew_ms`: how far the other node's clock is ahead."""

    size_bytes: int
    skew_ms: int | None = None


class TcpAnswered:
    pass


class PeerLosesLargePackets:
    """The other node tries smaller sizes. This direction probably has the same fault."""


Event = Echo | SizePassed | TcpAnswered | PeerLosesLargePackets


class Tunnel(Protocol):
    """The way that containers' packets take to other nodes. A packet that can't be sent counts as lost.

    Attributes:
        hosts: the addresses of the hosts to watch, by node number.
        full_bytes: the size of its largest packets, with its own headers.
    """

    is_encrypted: bool
    hosts: Mapping[int, str]
    full_bytes: int

    def send_echo(self, number: int, sequence: int) -> None: ...

    def send_size(self, number: int, size_bytes: int) -> None: ...

    def try_tcp(self, number: int) -> None:
        """Ask for a sign of life without ICMP, which may be filtered."""

    def receive(self) -> Iterable[tuple[int, Event]]:
        """Return what has arrived since the last call, with the numbers of the senders."""


class PathProbing:
    """`known`: the path as an earlier daemon has left it, which holds until probes say otherwise."""

    def __init__(self, known: MeasuredPath, now: float) -> None:
        self._begins_at = now + HANDSHAKE_SECONDS if known.is_encrypted else now
        self._known = known
        self._history = PathHistory(state=PathState.BROKEN if known.state == PathState.BROKEN else PathState.GOOD)
        self._failed_checks = FAILED_CHECKS_OF_FAULT if known.state == PathState.SMALL_ONLY else 0
        self._sequence = 0
        self._sampled_at = -math.inf
        self._check: SizeCheck | None = None
        self._checked_at = self._check_due_at = -math.inf
        self.skew_ms: int | None = None

    def path(self, now: float) -> MeasuredPath:
        path = history.measured(self._known, self._history, now)
        if self._failed_checks >= FAILED_CHECKS_OF_FAULT and path.state != PathState.BROKEN:
            return replace(path, state=PathState.SMALL_ONLY)
        return path

    def is_hurried(self, now: float) -> bool:
        """Whether an answer is missing, and the verdict is still open."""
        if self._history.state == PathState.BROKEN:
            return False
        return self._history.is_overdue(now) or (self._check is not None and self._check.rounds > 1)

    def check_size_soon(self) -> None:
        if not self._failed_checks:
            self._check_due_at = min(self._check_due_at, self._checked_at + sizes.MIN_CHECK_SECONDS)

    def check_size_now(self) -> None:
        self._check, self._check_due_at = None, -math.inf

    def has_verdict_since(self, since: float) -> bool:
        """Whether a check of sizes has ended since then, or can't be made. A limit is tried a second time."""
        is_checked = self._checked_at >= since and not 0 < self._failed_checks < FAILED_CHECKS_OF_FAULT
        return is_checked or self._history.state == PathState.BROKEN or self._history.is_useless

    def note(self, event: Event, now: float) -> None:
        match event:
            case Echo():
                self._history = history.after_answer(self._history, event.sequence, event.round_trip_ms, now)
                if self._check is not None:
                    self._check = replace(self._check, small_answers=self._check.small_answers + 1)
            case SizePassed():
                self.skew_ms = event.skew_ms
                if self._check is not None:
                    self._check = replace(self._check, passed_bytes=max(self._check.passed_bytes, event.size_bytes))
            case TcpAnswered():
                self._history = history.after_sign_of_life(self._history, now)
            case PeerLosesLargePackets():
                self.check_size_soon()

    def judge(self, now: float) -> int | None:
        """Call this after noting all events. Returns the path's MTU if a check has just found it to be too small."""
        self._history = history.after_waiting(self._history, now)
        if not self._has_echoes:
            # another route may replace the one that has failed, so the next echo begins a check
            self._check, self._check_due_at = None, now
        check = self._check
        if check is None or not check.is_done:
            return None
        self._check, self._checked_at = None, now
        self._failed_checks = self._failed_checks + 1 if check.has_found_limit else 0
        self._check_due_at = now if self._failed_checks == 1 else now + sizes.CHECK_SECONDS
        return check.passed_bytes if check.has_found_limit else None

    @property
    def _has_echoes(self) -> bool:
        if self._history.state == PathState.BROKEN or self._history.is_useless or not self._history.round_trips_ms:
            return False
        return len(self._history.pending) < history.MAX_PENDING_PROBES

    def send(self, tunnel: Tunnel, now: float) -> None:
        if now < self._begins_at:
            return
        number = self._known.node_number
        is_sample = now - self._sampled_at >= history.OVERDUE_SECONDS
        if not is_sample and not self.is_hurried(now):
            return
        if is_sample:
            self._sampled_at = now
            if self._history.is_overdue(now):
                tunnel.try_tcp(number)
        if self._check is None and self._has_echoes and now >= self._check_due_at:
            self._check = SizeCheck(full_bytes=tunnel.full_bytes)
        if self._check is not None:
            self._check, sizes_bytes = sizes.next_round(self._check)
            for size_bytes in sizes_bytes:
                tunnel.send_size(number, size_bytes)
        # last, so that its answer shows that those of the large probes have had their time
        self._sequence = (self._sequence + 1) % SEQUENCES
        tunnel.send_echo(number, self._sequence)
        probe = Probe(sequence=self._sequence, sent_at_seconds=now, is_sample=is_sample)
        self._history = history.after_probe(self._history, probe)
