"""Clocks, which are passed as arguments to whatever needs the time."""

from __future__ import annotations

import time
from typing import Protocol

from shoal.lib.units import SECOND_NS


class Clock(Protocol):
    """A source of time."""

    def now_ns(self) -> int:
        """Wall-clock time, nanoseconds since the Unix epoch (UTC)."""

    def monotonic(self) -> float:
        """Seconds since a fixed point; never goes back."""

    def boot_seconds(self) -> float:
        """Like `monotonic`, but the same in all processes of a machine, and it goes on while that is suspended."""
        return self.monotonic()

    def seconds_until(self, at_ns: int) -> float:
        """Return the seconds until `at_ns`, 0 or less if it has passed."""
        return (at_ns - self.now_ns()) / SECOND_NS


class SystemClock(Clock):
    """The machine's clock."""

    def now_ns(self) -> int:
        """Wall-clock time, nanoseconds since the Unix epoch (UTC)."""
        return time.time_ns()

    def monotonic(self) -> float:
        """Seconds since a fixed point; never goes back."""
        return time.monotonic()

    def boot_seconds(self) -> float:
        """Seconds since the machine booted."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)


class ManualClock(Clock):
    """A clock that only moves on request, for tests and the simulation."""

    def __init__(self, now_ns: int = 1_700_000_000 * SECOND_NS) -> None:
        self._now_ns = now_ns

    def now_ns(self) -> int:
        """Wall-clock time, nanoseconds since the Unix epoch (UTC)."""
        return self._now_ns

    def monotonic(self) -> float:
        """Seconds since the epoch: this clock has only one time."""
        return self._now_ns / SECOND_NS

    def advance(self, seconds: float) -> None:
        """Move time forward by `seconds`."""
        self._now_ns += int(seconds * SECOND_NS)
