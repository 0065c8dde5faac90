"""Durations and times in the formats of Docker's API and CLI."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from functools import lru_cache

SECOND_NS = 1_000_000_000
MINUTE_NS = 60 * SECOND_NS
HOUR_NS = 60 * MINUTE_NS
DAY_NS = 24 * HOUR_NS
NANO_CPUS_PER_CPU = 1_000_000_000
NANOSECONDS: dict[str, int] = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "ms": 1_000_000,
    "s": SECOND_NS,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
# as in Go
_MAX_DURATION_NS = 1 << 63
_DURATION_PART = re.compile(r"(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h)")
_RFC3339 = re.compile(
    r"(\d{4}-\d\d-\d\d)(?:[Tt ](\d\d(?::\d\d(?::\d\d(?:\.(\d{1,9})\d*)?)?)?))?(Z|z|[+-]\d\d:\d\d)?", re.ASCII
)


@lru_cache(maxsize=128)
def parse_duration_ns(text: str) -> int:
    """Parse a Go duration (`1h30m`, `250ms`, `0`) into nanoseconds. Cached, because services have the same few.

    Raises:
        ValueError: `text` is not a duration; the message contains it.
    """
    sign, rest = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    if rest == "0":
        return 0
    total, position = 0.0, 0
    for part in _DURATION_PART.finditer(rest):
        if part.start() != position:
            break
        total += float(part[1]) * NANOSECONDS[part[2]]
        position = part.end()
    if not rest or position != len(rest):
        raise ValueError(f'invalid duration "{text}": use numbers with units, such as 300ms, 10s or 1h30m')
    if total > _MAX_DURATION_NS:
        raise ValueError(f'invalid duration "{text}": use at most 2562047h')
    return sign * round(total)


@lru_cache(maxsize=4096)
def _whole_seconds(seconds: int) -> str:
    """Format whole seconds; cached, because lists contain the same times repeatedly."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S")


def format_time(nanoseconds: int) -> str:
    """Format a time as RFC 3339 with up to nine digits and `Z`, like Go's RFC3339Nano (without trailing zeros)."""
    seconds, fraction = divmod(nanoseconds, SECOND_NS)
    text = _whole_seconds(seconds)
    digits = f"{fraction:09d}".rstrip("0")
    return f"{text}.{digits}Z" if digits else f"{text}Z"


def format_time_seconds(nanoseconds: int) -> str:
    """Format a time as RFC 3339 without a fraction: `2027-01-08T09:30:00Z`."""
    return f"{_whole_seconds(nanoseconds // SECOND_NS)}Z"


def moment_text(nanoseconds: int) -> str:
    """Format a time for a sentence: `2027-01-08 09:30:00 UTC`."""
    return f"{_whole_seconds(nanoseconds // SECOND_NS).replace('T', ' ')} UTC"


def format_time_fixed(nanoseconds: int) -> str:
    """Format a time as RFC 3339 with exactly nine digits, as in log lines."""
    seconds, fraction = divmod(nanoseconds, SECOND_NS)
    return f"{_whole_seconds(seconds)}.{fraction:09d}Z"


def parse_time_ns(text: str, is_local: bool = False) -> int:
    """Parse RFC 3339 or Unix seconds (`1700000000.25`) into nanoseconds since the epoch.

    As Docker's clients send them, times may be incomplete: `2020-01-02`, `2020-01-02T15`, `2020-01-02T15:04`. Without a
    time zone they are in UTC or, with `is_local`, in this machine's time zone.

    Raises:
        ValueError: `text` has neither format; the message contains it.
    """
    if re.fullmatch(r"\d+(\.\d{1,9})?", text):
        seconds, _, fraction = text.partition(".")
        return int(seconds) * SECOND_NS + int(fraction.ljust(9, "0") or 0)
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise ValueError(f'invalid time "{text}": use RFC 3339 or Unix seconds')
    zone = (match[4] or ("" if is_local else "Z")).upper().replace("Z", "+00:00")
    time = (match[2] or "00").partition(".")[0]
    whole = datetime.fromisoformat(f"{match[1]}T{time}{zone}")
    return int(whole.timestamp()) * SECOND_NS + int((match[3] or "").ljust(9, "0"))
