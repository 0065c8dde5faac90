"""Points in time in filters: `24h`, `2020-01-02`, `2020-01-02T15:04+07:00`, `1700000000`."""

from __future__ import annotations

from shoal.lib.units import parse_duration_ns, parse_time_ns


def parse_moment_ns(text: str, now_ns: int) -> int:
    """Parse a time or an age, and return nanoseconds since the epoch.

    Like in Docker, a date without a time is its start, and a time without a zone is local.

    Raises:
        ValueError: invalid; the message quotes the text.
    """
    try:
        return now_ns - parse_duration_ns(text)
    except ValueError:
        return parse_time_ns(text, is_local=True)
