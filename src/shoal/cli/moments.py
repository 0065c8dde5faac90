"""Parses the times of `--since` and `--until`."""

from __future__ import annotations

from shoal.errors import InvalidArgument
from shoal.language.moments import parse_moment_ns
from shoal.lib.units import NANOSECONDS, format_time

SINCE_HELP = "Start at a time (2026-01-02T13:23:37Z, 13:23) or a duration ago (42m, 7d)"


def moment_ns(flag_name: str, text: str, now_ns: int) -> int:
    """Parse a time, or a duration before now. Raises InvalidArgument."""
    try:
        return max(0, parse_moment_ns(text, now_ns))
    except (ValueError, OverflowError):
        example = format_time(now_ns // NANOSECONDS["s"] * NANOSECONDS["s"])
        raise InvalidArgument(
            f'{flag_name} "{text}": use a time such as {example}, or a duration such as 42m'
        ) from None


def moment_text(flag_name: str, text: str, now_ns: int) -> str:
    """Like `moment_ns`, in the API's form: seconds with nanoseconds."""
    seconds, rest = divmod(moment_ns(flag_name, text, now_ns), NANOSECONDS["s"])
    return f"{seconds}.{rest:09d}"
