"""Keeps periods of usage in files, so that a week of them takes no memory. Blocking."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.core.usage.hour import Reading
from shoal.core.usage.periods import RECORD_BYTES, Period, decode_periods


class UsageJournal:
    """Each file covers `file_seconds`, and is named after its start. The present period is the end of its file."""

    def __init__(self, directory: Path, period_seconds: int, file_seconds: int, files_kept: int) -> None:
        self._directory = directory
        self._period_seconds, self._file_seconds, self._files_kept = period_seconds, file_seconds, files_kept
        self._period = Period(-1)
        # where the present period begins in its file; None until it is written
        self._offset: int | None = None

    def add(self, readings: Iterable[Reading]) -> None:
        """What a full disk refuses becomes a gap in the graphs."""
        for reading in readings:
            start = reading.at_seconds - reading.at_seconds % self._period_seconds
            if start != self._period.at_seconds:
                self._period, self._offset = Period(start), None
            self._period.add(reading)
            with contextlib.suppress(OSError):
                self._write()

    def read(self, since_seconds: float, until_seconds: float, only: str | None = None) -> Iterator[Period]:
        for start in self._starts():
            if since_seconds - self._file_seconds < start <= until_seconds:
                with contextlib.suppress(OSError):
                    periods = decode_periods((self._directory / str(start)).read_bytes(), only)
                    yield from (each for each in periods if since_seconds < each.at_seconds <= until_seconds)

    def _starts(self) -> list[int]:
        return sorted(int(each.name) for each in self._directory.glob("*") if each.name.isdecimal())

    def _write(self) -> None:
        path = self._directory / str(self._period.at_seconds - self._period.at_seconds % self._file_seconds)
        if not path.exists():
            for directory in (self._directory.parent, self._directory):
                directory.mkdir(0o700, exist_ok=True)
            # by their number and not their age, so that a clock which jumps ahead erases little
            for start in self._starts()[: 1 - self._files_kept]:
                (self._directory / str(start)).unlink()
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            if self._offset is None:
                # a power cut may have left half a record
                self._offset = os.fstat(descriptor).st_size // RECORD_BYTES * RECORD_BYTES
            os.pwrite(descriptor, self._period.encode(), self._offset)
        finally:
            os.close(descriptor)
