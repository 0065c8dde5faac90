"""Admits labs and daemons by their number of nodes, across all test processes of the machine.

A daemon that gets too little of the processor misses real deadlines, and its node then counts as down. Each node takes
one place, which is a lock on a file, so the kernel frees the places of a test that is killed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from tests.waiting import wait_for

NODES_PER_CORE = 6
MAX_WAIT_SECONDS = 4 * 3600


class Admission:
    def __init__(self, directory: Path, places: int) -> None:
        self.places = places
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
                self._take_free(held, nodes)
            else:
                self._stand_in_line(held, min(nodes, self.places))
            yield
        finally:
            self._admissions -= 1
            for place in held:
                place.close()

    def _stand_in_line(self, held: list[IO[str]], count: int) -> None:
        # only the first in line collects places, so small labs can't keep a large one out
        with (self._directory / "line").open("w") as line:
            fcntl.flock(line, fcntl.LOCK_EX)
            wait_for(lambda: self._take_free(held, count), f"places for {count} nodes", MAX_WAIT_SECONDS)

    def _take_free(self, held: list[IO[str]], count: int) -> bool:
        for number in range(self.places):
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


MACHINE = Admission(Path("/run/lock/shoal-tests"), NODES_PER_CORE * len(os.sched_getaffinity(0)))


def admitted(nodes: int) -> contextlib.AbstractContextManager[None]:
    """Wait until the machine has room for some nodes. Drills and benchmarks choose their load themselves."""
    return MACHINE.of(nodes) if "PYTEST_CURRENT_TEST" in os.environ else contextlib.nullcontext()
