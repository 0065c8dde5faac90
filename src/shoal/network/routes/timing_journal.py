"""Keeps a week of response times by path, in a file for each minute, hour and day. Blocking.

The supervisor leaves its samples in a file on the tmpfs. Their paths reach the disk only without their ids.
"""

from __future__ import annotations

import contextlib
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache, lru_cache
from pathlib import Path
from typing import BinaryIO

import msgspec

from shoal.core.top.histogram import Sample, timing_of
from shoal.core.top.ids import without_ids
from shoal.core.top.periods import DAY_SECONDS, MINUTE_SECONDS, PERIODS_KEPT, WEEK_SECONDS
from shoal.core.top.rare_paths import NOT_FOUND, folded_names, merged
from shoal.core.top.releases import release_of_task
from shoal.lib.files import make_private_directory
from shoal.model.base import replace
from shoal.model.top import PathTiming, ReadTop, SavedPeriod, TopRead

# A file with more rows is folded to half as many paths.
MAX_ROWS = 2000
# a day with more tasks than this is one of crashes, whose releases the store still knows
MAX_TASKS = 5000
_DECODER = msgspec.msgpack.Decoder(SavedPeriod)


class TimingJournal:
    """Keeps nothing in memory between its calls. `spool`: the supervisors' file."""

    def __init__(self, spool: Path, directory: Path) -> None:
        self._spool = spool
        self._directory = directory
        # a supervisor may have opened them just before they were deleted, so they are read once more
        self._taken: list[BinaryIO] = []
        self._lock = threading.Lock()

    def has_news(self) -> bool:
        return bool(self._taken) or self._spool.exists()

    def save(self) -> None:
        """Move the samples from the spool into the files. What a full disk refuses is lost."""
        with self._lock, contextlib.suppress(OSError):
            minutes = _by_minute(self._take_lines())
            for length in PERIODS_KEPT:
                news: defaultdict[int, list[SavedPeriod]] = defaultdict(list)
                for start, period in minutes.items():
                    news[start - start % length].append(period)
                for start, periods in news.items():
                    self._add(length, start, periods)

    def close(self) -> None:
        """Doesn't wait for a disk that hangs. A `save` that is under way leaves its files to the next one."""
        if self._lock.acquire(blocking=False):
            while self._taken:
                self._taken.pop().close()
            self._lock.release()

    def read(self, call: ReadTop, now_seconds: int) -> TopRead:
        self.save()
        days = list(self._periods(DAY_SECONDS, now_seconds - WEEK_SECONDS - DAY_SECONDS))
        first_seen = _first_seen(days)

        @cache
        def release_of(service_id: str, task_id: str) -> str:
            return release_of_task(call.services[service_id], task_id, first_seen.get(task_id, 0))

        week = merged(
            replace(row, source=release_of(row.service_id, row.source))
            for day in days
            for row in day.timings
            if row.service_id in call.services
        )
        recent: list[PathTiming] = []
        for period in self._periods(call.period_seconds, call.since_seconds):
            recent += (replace(row, source="") for row in period.timings if row.service_id in call.services)
            if len(recent) > 5 * MAX_ROWS:
                recent = _bounded(merged(recent), week)
        return TopRead(recent=tuple(_bounded(merged(recent), week)), week=tuple(_bounded(week, ())))

    def _take_lines(self) -> Iterator[bytes]:
        earlier, self._taken = self._taken, []
        for path in (self._spool.with_name(f"{self._spool.name}.1"), self._spool):
            with contextlib.suppress(FileNotFoundError):
                self._taken.append(path.open("rb"))
                path.unlink()
        for file in (*earlier, *self._taken):
            yield from file
        for file in earlier:
            file.close()

    def _add(self, length: int, start: int, news: list[SavedPeriod]) -> None:
        path = self._directory / str(length) / str(start)
        if not path.exists():
            make_private_directory(self._directory)
            make_private_directory(path.parent)
            self._forget(length, start)
        periods = [_load(path), *news]
        rows = merged(row for period in periods for row in period.timings)
        if len(rows) > MAX_ROWS:
            days = self._periods(DAY_SECONDS, start - 2 * DAY_SECONDS)
            is_own = {(row.service_id, row.path) for row in periods[0].timings} if length == DAY_SECONDS else set()
            known = (row for day in days for row in day.timings if (row.service_id, row.path) not in is_own)
            rows = _bounded(rows, known)
        first_seen = dict(list(_first_seen(periods).items())[:MAX_TASKS]) if length == DAY_SECONDS else {}
        # not `write_atomically`: on a full disk, that would use up the space that is reserved for running tasks
        unfinished = path.with_name("unfinished")
        unfinished.write_bytes(msgspec.msgpack.encode(SavedPeriod(timings=tuple(rows), first_seen_seconds=first_seen)))
        unfinished.replace(path)

    def _forget(self, length: int, new_start: int) -> None:
        """Delete at most a few old periods for each new one, so that a clock which jumps ahead erases little."""
        starts = self._starts(length)
        outdated = [each for each in starts if each <= new_start - PERIODS_KEPT[length] * length]
        for start in {*outdated[:2], *starts[: 1 - PERIODS_KEPT[length]]}:
            (self._directory / str(length) / str(start)).unlink()

    def _starts(self, length: int) -> list[int]:
        return sorted(int(each.name) for each in (self._directory / str(length)).glob("*") if each.name.isdecimal())

    def _periods(self, length: int, since_seconds: int) -> Iterator[SavedPeriod]:
        for start in self._starts(length):
            if start >= since_seconds:
                yield _load(self._directory / str(length) / str(start))


def _load(path: Path) -> SavedPeriod:
    try:
        return _DECODER.decode(path.read_bytes())
    except (FileNotFoundError, msgspec.DecodeError):
        # a power cut may have emptied it
        return SavedPeriod()


def _bounded(rows: list[PathTiming], known: Iterable[PathTiming]) -> list[PathTiming]:
    """`known`: other requests, which show that a path is a real one."""
    if len({(row.service_id, row.path) for row in rows}) <= MAX_ROWS // 2:
        return rows
    return merged(rows, folded_names((*known, *rows), MAX_ROWS // 2))


def _first_seen(periods: Iterable[SavedPeriod]) -> dict[str, int]:
    first_seen: dict[str, int] = {}
    for period in periods:
        for task_id, at_seconds in period.first_seen_seconds.items():
            first_seen.setdefault(task_id, at_seconds)
    return first_seen


def _by_minute(lines: Iterable[bytes]) -> dict[int, SavedPeriod]:
    """Parse the lines of `request_log.Sampler`."""
    samples: defaultdict[int, defaultdict[tuple[str, str, str], list[Sample]]] = defaultdict(lambda: defaultdict(list))
    first_seen: defaultdict[int, dict[str, int]] = defaultdict(dict)
    fold = lru_cache(maxsize=MAX_ROWS)(without_ids)
    for line in lines:
        try:
            at, service_id, task_id, weight, status, milliseconds, path, end = line.decode("latin-1").split("\t")
            sample = Sample(int(weight), int(status) >= 500, int(milliseconds) if milliseconds else None)
            start = int(at) - int(at) % MINUTE_SECONDS
        except ValueError:
            # it was read while it was being written
            continue
        if end == "\n" and len(at) == len(str(start)) >= 10:
            samples[start][service_id, NOT_FOUND if status in ("404", "405") else fold(path), task_id].append(sample)
            first_seen[start].setdefault(task_id, int(at))
    return {
        start: SavedPeriod(
            timings=tuple(
                PathTiming(service_id=service_id, path=path, source=task_id, timing=timing_of(each))
                for (service_id, path, task_id), each in by_path.items()
            ),
            first_seen_seconds=first_seen[start],
        )
        for start, by_path in sorted(samples.items())
    }
