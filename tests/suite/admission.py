"""Admits labs and daemons by their number of nodes, across all test processes of the machine.

A daemon that gets too little of the processor misses real deadlines, and its node then counts as down. Each node takes
one place, which is a lock on a file, so the kernel frees the places of a test that is killed. A fast
machine has spare places too, which are only given out while its processor has time left.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from tests.waiting import wait_for

NODES_PER_CORE, SPARE_NODES_PER_CORE = 6, 6
MIN_SPARE_SHARE = 0.1
# a second of two cores
SAMPLE_TICKS = 200
MAX_WAIT_SECONDS = 4 * 3600


class Admission:
    """`waited_seconds`: how long this process has stood in line."""

    def __init__(self, directory: Path, places: int, spare_places: int = 0) -> None:
        self.places, self.waited_seconds = places + spare_places, 0.0
        self._certain_places = places
        self._directory = directory
        self._admissions = 0

    @contextlib.contextmanager
    def of(self, nodes: int) -> Iterator[None]:
        """Hold places for some nodes. A lab with more nodes than there are places runs alone."""
        self._directory.mkdir(parents=True, exist_ok=True)
        held: list[IO[str]] = []
        self._admissions += 1
        try:
            if self._admissions > 1:
                # two processes that have places and wait for more would wait for each other
                self._take_free(held, nodes, self.places)
            else:
                self._stand_in_line(held, min(nodes, self.places))
            yield
        finally:
            self._admissions -= 1
            for place in held:
                place.close()

    def _stand_in_line(self, held: list[IO[str]], count: int) -> None:
        began = time.monotonic()
        # only the first in line collects places, so small labs can't keep a large one out
        with (self._directory / "line").open("w") as line:
            fcntl.flock(line, fcntl.LOCK_EX)
            spare_time = SpareTime()
            wait_for(lambda: self._take_turn(held, count, spare_time), f"places for {count} nodes", MAX_WAIT_SECONDS)
        self.waited_seconds += time.monotonic() - began

    def _take_turn(self, held: list[IO[str]], count: int, spare_time: SpareTime) -> bool:
        if self._take_free(held, count, self._certain_places):
            return True
        may_take_spare = count > self._certain_places or spare_time.is_enough()
        return may_take_spare and self._take_free(held, count, self.places)

    def _take_free(self, held: list[IO[str]], count: int, places: int) -> bool:
        for number in range(places):
            if len(held) == count:
                break
            place = (self._directory / f"place-{number}").open("w")
            try:
                fcntl.flock(place, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                place.close()
            else:
                held.append(place)
        return len(held) == count


class SpareTime:
    """Watches whether our cores are idle for some of their time."""

    def __init__(self) -> None:
        self._before = _ticks()

    def is_enough(self) -> bool:
        """Judge the time since the last judgement. It is never enough before a whole sample has passed."""
        now = _ticks()
        spare, total = (after - before for after, before in zip(now, self._before, strict=True))
        if total < SAMPLE_TICKS:
            return False
        self._before = now
        return spare > MIN_SPARE_SHARE * total


def _ticks() -> tuple[int, int]:
    """Return the spare and all ticks of our cores, from the columns that proc_stat(5) describes."""
    spare = total = 0
    cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    for name, *columns in map(str.split, Path("/proc/stat").read_text().splitlines()):
        if name in cores:
            user, nice, system, idle, waiting_for_disks, *interrupts_and_stolen = map(int, columns[:8])
            spare += idle + waiting_for_disks
            total += user + nice + system + idle + waiting_for_disks + sum(interrupts_and_stolen)
    return spare, total


_CORES = len(os.sched_getaffinity(0))
MACHINE = Admission(Path("/run/lock/shoal-tests"), NODES_PER_CORE * _CORES, SPARE_NODES_PER_CORE * _CORES)


def admitted(nodes: int) -> contextlib.AbstractContextManager[None]:
    """Wait until the machine has room for some nodes. Drills and benchmarks choose their load themselves."""
    return MACHINE.of(nodes) if "PYTEST_CURRENT_TEST" in os.environ else contextlib.nullcontext()
