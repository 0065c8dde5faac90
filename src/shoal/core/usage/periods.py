"""The sums of a period as records of a fixed size, which outlast the daemon in files. Pure.

The records of a period add up, so a daemon that starts in its middle only appends further ones.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator

from shoal.core.usage.hour import HOST, MAX_SERVICES, Amounts, Reading, point_of
from shoal.model.base import replace
from shoal.model.status.usage import UsagePoint

LONG_PERIOD_SECONDS = 300
WEEK_SECONDS = 7 * 86_400
# a period in which a node has measured less is incomplete
MIN_MEASURED_SHARE = 0.8
_NAME_BYTES = 28
# the subject, the period's start, the measured seconds, the peak of memory, and the sums
_FIELDS = struct.Struct(f"<{_NAME_BYTES}sqff{len(Amounts._fields)}f")
RECORD_BYTES = _FIELDS.size + 4


class Period:
    """The sums of the readings in one period."""

    def __init__(self, at_seconds: int) -> None:
        self.at_seconds = at_seconds
        self.seconds = 0.0
        self.sums = {HOST: Amounts()}
        self.peaks = {HOST: 0.0}

    def add(self, reading: Reading) -> None:
        self.seconds += reading.seconds
        for subject, used in reading.used.items():
            if any(used) and (subject in self.sums or len(self.sums) < MAX_SERVICES):
                self.count(subject, used, Amounts(*used).memory_bytes / reading.seconds)

    def count(self, subject: str, used: Iterable[float], peak_bytes: float) -> None:
        self.sums[subject] = Amounts(*map(sum, zip(self.sums.get(subject, Amounts()), used, strict=True)))
        self.peaks[subject] = max(self.peaks.get(subject, 0.0), peak_bytes)

    def encode(self) -> bytes:
        records = (
            _FIELDS.pack(_name_of(subject), self.at_seconds, self.seconds, self.peaks[subject], *sums)
            for subject, sums in self.sums.items()
        )
        return b"".join(each + _checksum(each) for each in records)


def decode_periods(data: bytes, only: str | None = None) -> list[Period]:
    """Return the periods in a file, with all subjects or `only` one. Damaged records are left out."""
    periods: dict[int, Period] = {}
    for start in _starts(data, only):
        fields, checksum = data[start : start + _FIELDS.size], data[start + _FIELDS.size : start + RECORD_BYTES]
        if checksum == _checksum(fields):
            name, at_seconds, seconds, peak_bytes, *sums = _FIELDS.unpack(fields)
            subject, period = name[1:].decode().rstrip(), periods.setdefault(at_seconds, Period(at_seconds))
            period.count(subject, sums, peak_bytes)
            if subject == HOST:
                period.seconds += seconds
    return [each for _, each in sorted(periods.items()) if each.seconds]


def long_point(period: Period, subject: str, now_seconds: float) -> UsagePoint:
    has_ended = period.at_seconds + LONG_PERIOD_SECONDS <= now_seconds
    return replace(
        point_of(period.at_seconds, period.sums.get(subject, Amounts()), period.seconds),
        peak_memory_bytes=round(period.peaks.get(subject, 0)),
        is_incomplete=has_ended and period.seconds < LONG_PERIOD_SECONDS * MIN_MEASURED_SHARE,
    )


def _starts(data: bytes, only: str | None) -> Iterator[int]:
    if only is None:
        yield from range(0, len(data), RECORD_BYTES)
        return
    for name in {_name_of(HOST), _name_of(only)}:
        start = -1
        while (start := data.find(name, start + 1)) >= 0:
            yield start


def _name_of(subject: str) -> bytes:
    return f"/{subject}".encode().ljust(_NAME_BYTES)


def _checksum(fields: bytes) -> bytes:
    return zlib.crc32(fields).to_bytes(4)
