"""Points in time in filters: `24h`, `7d`, `00:54`, `2020-01-02`, `2020-01-02T15:04+07:00`, `1700000000`."""

from __future__ import annotations

import re
from datetime import UTC, datetime, time, timedelta

from shoal.lib.units import DAY_NS, SECOND_NS, parse_duration_ns, parse_time_ns

_DAYS = re.compile(r"([0-9]{1,5})d([0-9].*)?")
_TIME_OF_DAY = re.compile(r"([0-9]{1,2}):([0-9]{2})(?::([0-9]{2}))?(Z?)")


def parse_moment_ns(text: str, now_ns: int) -> int:
    """Parse a time or an age, and return nanoseconds since the epoch.

    Like in Docker, a date without a time is its start, and a time without a zone is local. A time without a date is
    the last such time.

    Raises:
        ValueError: invalid; the message quotes the text.
    """
    text = re.sub(" ?UTC$", "Z", text.strip())
    if days := _DAYS.fullmatch(text):
        return now_ns - int(days[1]) * DAY_NS - parse_duration_ns(days[2] or "0")
    if clock := _TIME_OF_DAY.fullmatch(text):
        zone = UTC if clock[4] else None
        return _last_ns(time(int(clock[1]), int(clock[2]), int(clock[3] or 0), tzinfo=zone), now_ns)
    try:
        return now_ns - parse_duration_ns(text)
    except ValueError:
        return parse_time_ns(text, is_local=True)


def _last_ns(time_of_day: time, now_ns: int) -> int:
    now = datetime.fromtimestamp(now_ns // SECOND_NS, time_of_day.tzinfo)
    today = datetime.combine(now.date(), time_of_day)
    return int((today if today <= now else today - timedelta(days=1)).timestamp()) * SECOND_NS
