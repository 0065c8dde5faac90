"""Parses the times of `--since` and `--until`."""

from __future__ import annotations

import re
from datetime import UTC, datetime, time, timedelta

import click

from shoal.errors import InvalidArgument
from shoal.language.moments import parse_moment_ns
from shoal.lib.units import DAY_NS, NANOSECONDS, SECOND_NS, format_time, parse_duration_ns

_DAYS = re.compile(r"([0-9]{1,5})([dw])([0-9].*)?")
_TIME_OF_DAY = re.compile(r"([0-9]{1,2}):([0-9]{2})(?::([0-9]{2}))?(Z?)")
SINCE_HELP = "Start at a time (2026-01-02T13:23:37Z, 13:23) or a duration ago (42m, 7d)"


def moment_ns(flag_name: str, text: str, now_ns: int) -> int:
    """Parse a time, or a duration before now. Raises InvalidArgument."""
    if re.fullmatch("[1-9][0-9]{0,3}", text):
        click.echo(f"warning: {flag_name} {text} counts seconds since 1970; for hours ago, write {text}h", err=True)
    try:
        return max(0, _parse(text, now_ns))
    except (ValueError, OverflowError):
        example = format_time(now_ns // NANOSECONDS["s"] * NANOSECONDS["s"])
        raise InvalidArgument(
            f'{flag_name} "{text}": use a time such as {example}, or a duration such as 42m'
        ) from None


def moment_text(flag_name: str, text: str, now_ns: int) -> str:
    """Like `moment_ns`, in the API's form: seconds with nanoseconds."""
    seconds, rest = divmod(moment_ns(flag_name, text, now_ns), NANOSECONDS["s"])
    return f"{seconds}.{rest:09d}"


def _parse(text: str, now_ns: int) -> int:
    """Besides Docker's forms, take days and weeks, the times that Shoal prints, and a past time of day."""
    text = re.sub(" ?UTC$", "Z", text.strip())
    if days := _DAYS.fullmatch(text):
        return now_ns - int(days[1]) * (7 if days[2] == "w" else 1) * DAY_NS - parse_duration_ns(days[3] or "0")
    if text in ("today", "yesterday"):
        midnight_ns = _last_ns(time(), now_ns)
        return midnight_ns if text == "today" else _last_ns(time(), midnight_ns - 1)
    if clock := _TIME_OF_DAY.fullmatch(text):
        zone = UTC if clock[4] else None
        return _last_ns(time(int(clock[1]), int(clock[2]), int(clock[3] or 0), tzinfo=zone), now_ns)
    return parse_moment_ns(text, now_ns)


def _last_ns(time_of_day: time, now_ns: int) -> int:
    now = datetime.fromtimestamp(now_ns // SECOND_NS, time_of_day.tzinfo)
    today = datetime.combine(now.date(), time_of_day)
    return int((today if today <= now else today - timedelta(days=1)).timestamp()) * SECOND_NS
