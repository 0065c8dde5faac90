"""Turns a node's counters into the usage of the last hour, in memory of a fixed size for each service. Pure."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from shoal.model.status.usage import UsagePoint

PERIOD_SECONDS = 30
PERIODS_KEPT = 120
# Each takes 3 KB. Further ones have only their present usage.
MAX_SERVICES = 500
# in place of a service's id
HOST = ""


class Amounts(NamedTuple):
    """`memory_bytes` is a level; the others only grow, until their source begins again."""

    cpu_seconds: float = 0.0
    memory_bytes: float = 0.0
    requests: float = 0.0
    errors: float = 0.0
    # of the responses that the gateway has timed
    timed: float = 0.0
    timed_seconds: float = 0.0


# by the id of a service and the name of a source: a container, or a route
Counters = Mapping[tuple[str, str], Amounts]
_WIDTH = len(Amounts._fields)


class Reading(NamedTuple):
    """What was used in some `seconds` around a time, by subject. Memory is in bytes times seconds."""

    at_seconds: int
    seconds: float
    used: Mapping[str, Sequence[float]]


class Hour:
    """Sums for each period. Memory is summed as bytes times seconds, so that all become averages in the same way."""

    def __init__(self) -> None:
        self._counters: Counters = {}
        self._read_at: float | None = None
        # for each place in the ring: the period that it holds, and how many seconds of it were measured
        self._periods = array("q", [-1] * PERIODS_KEPT)
        self._seconds = array("f", [0.0] * PERIODS_KEPT)
        self._sums: dict[str, array[float]] = {}
        self._now: dict[str, UsagePoint] = {}

    def add(self, counters: Counters, at_seconds: float, steady_seconds: float) -> Reading | None:
        """Take in a reading. `at_seconds` is since the epoch; `steady_seconds` is from a clock that nobody sets."""
        before, self._counters = self._counters, counters
        seconds, self._read_at = 0.0 if self._read_at is None else steady_seconds - self._read_at, steady_seconds
        used: dict[str, list[float]] = {}
        for (subject, source), now in counters.items():
            sums = used.setdefault(subject, [0.0] * _WIDTH)
            # a new container has begun at zero, but a gateway may have outlived the daemon
            last = before.get((subject, source), now._replace(cpu_seconds=0.0))
            for column, amount in enumerate(_since(last, now, seconds)):
                sums[column] += amount
        if seconds <= 0:
            # what the counters have counted before the first reading belongs to no known time
            return None
        self._now = {subject: point_of(int(at_seconds), sums, seconds) for subject, sums in used.items()}
        reading = Reading(int(at_seconds - min(seconds, PERIOD_SECONDS) / 2), seconds, used)
        self.keep(reading)
        return reading

    def keep(self, reading: Reading) -> None:
        at_seconds, seconds, used = reading
        place = self._place_of(at_seconds // PERIOD_SECONDS)
        self._seconds[place] += seconds
        for subject, sums in used.items():
            if subject not in self._sums and any(sums) and len(self._sums) < MAX_SERVICES:
                self._sums[subject] = array("f", [0.0] * (PERIODS_KEPT * _WIDTH))
            if (ring := self._sums.get(subject)) is not None:
                for column, amount in enumerate(sums):
                    ring[place * _WIDTH + column] += amount

    def _place_of(self, period: int) -> int:
        """Return the place of a period. A new one clears its place, and forgets services that have left no trace."""
        place = period % PERIODS_KEPT
        if self._periods[place] != period:
            self._periods[place], self._seconds[place] = period, 0.0
            for subject, ring in tuple(self._sums.items()):
                ring[place * _WIDTH : (place + 1) * _WIDTH] = array("f", [0.0] * _WIDTH)
                if not any(ring):
                    del self._sums[subject]
        return place

    def knows(self, subject: str) -> bool:
        return subject in self._sums or subject in self._now

    def now(self, subject: str) -> UsagePoint:
        """Return the usage between the last two readings."""
        return self._now.get(subject, UsagePoint())

    def past(self, subject: str, at_seconds: float) -> tuple[UsagePoint, ...]:
        """Return the measured periods of the hour before a time, oldest first."""
        last, ring = int(at_seconds) // PERIOD_SECONDS, self._sums.get(subject)
        places = ((period, period % PERIODS_KEPT) for period in range(last - PERIODS_KEPT + 1, last + 1))
        return tuple(
            point_of(
                period * PERIOD_SECONDS,
                Amounts() if ring is None else ring[place * _WIDTH : (place + 1) * _WIDTH],
                self._seconds[place],
            )
            for period, place in places
            if self._periods[place] == period
        )


def _since(before: Amounts, now: Amounts, seconds: float) -> Amounts:
    if now.cpu_seconds < before.cpu_seconds or now.requests < before.requests or now.errors < before.errors:
        before = Amounts()
    # these have only 32 bits
    has_overflowed = now.timed < before.timed or now.timed_seconds < before.timed_seconds
    return Amounts(
        now.cpu_seconds - before.cpu_seconds,
        now.memory_bytes * seconds,
        now.requests - before.requests,
        now.errors - before.errors,
        *((0.0, 0.0) if has_overflowed else (now.timed - before.timed, now.timed_seconds - before.timed_seconds)),
    )


def point_of(at_seconds: int, sums: Iterable[float], seconds: float) -> UsagePoint:
    cpu, memory, requests, errors, timed, timed_seconds = (each / seconds for each in sums)
    return UsagePoint(
        at_seconds=at_seconds,
        cpu_cores=cpu,
        memory_bytes=round(memory),
        requests=requests,
        errors=errors,
        response_seconds=timed_seconds / timed if timed else None,
    )
