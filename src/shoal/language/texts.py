"""Formats values like Docker: ages, sizes, short ids. Pure."""

from __future__ import annotations

from datetime import UTC, datetime

from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.units import SECOND_NS

_AGES = (  # minimum in seconds, seconds per unit, unit
    (86400 * 365 * 2, 86400 * 365, "years"),
    (86400 * 60, 86400 * 30, "months"),
    (86400 * 14, 86400 * 7, "weeks"),
    (3600 * 48, 86400, "days"),
    (3600 * 2, 3600, "hours"),
)
_UNITS = ("B", "kB", "MB", "GB", "TB", "PB")
_BINARY_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def age_text(seconds: float) -> str:
    """Format an age like Docker: `About a minute`, `3 hours`, `2 weeks`."""
    for minimum, unit, word in _AGES:
        if seconds >= minimum:
            return f"{int(seconds / unit)} {word}"
    if seconds >= 5400:  # unlike longer ages, hours are rounded: 1.5 hours are 2 hours
        return f"{round(seconds / 3600)} hours"
    if seconds >= 3600 - 30:
        return "About an hour"
    if seconds >= 120:
        return f"{int(seconds / 60)} minutes"
    if seconds >= 60:
        return "About a minute"
    if seconds >= 2:
        return f"{int(seconds)} seconds"
    return "1 second" if seconds >= 1 else "Less than a second"


def size_text(size: float, *, binary: bool = False, digits: int = 3) -> str:
    """Format a size with `digits` significant digits: `4.22MB`, `256MiB`."""
    base, units = (1024, _BINARY_UNITS) if binary else (1000, _UNITS)
    step = 0
    while size >= base and step < len(units) - 1:
        size /= base
        step += 1
    return f"{size:.{digits}g}{units[step]}" if size < 10**digits else f"{size:.0f}{units[step]}"


def duration_text(nanoseconds: int) -> str:
    """Format a duration like Go: `10s`, `1m30s`, `250ms`."""
    sign, left = ("-", -nanoseconds) if nanoseconds < 0 else ("", nanoseconds)
    if left < SECOND_NS:
        for unit, word in ((1_000_000, "ms"), (1_000, "µs"), (1, "ns")):
            if left >= unit:
                return f"{sign}{_decimal(left, unit)}{word}"
        return "0s"
    minutes, rest = divmod(left, 60 * SECOND_NS)
    hours, minutes = divmod(minutes, 60)
    text = f"{_decimal(rest, SECOND_NS)}s"
    if hours:
        return f"{sign}{hours}h{minutes}m{text}"
    return f"{sign}{minutes}m{text}" if minutes else sign + text


def span_text(nanoseconds: int) -> str:
    """Say how long something has lasted: `70 s`, `12 min`, `3 h 5 min`."""
    seconds = max(1, round(nanoseconds / SECOND_NS))
    if seconds < 300:
        return f"{seconds} s"
    hours, minutes = divmod(round(seconds / 60), 60)
    return f"{hours} h {minutes} min" if hours else f"{minutes} min"


def counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _decimal(value: int, unit: int) -> str:
    whole, fraction = divmod(value, unit)
    digits = f"{fraction:0{len(str(unit)) - 1}d}".rstrip("0") if fraction else ""
    return f"{whole}.{digits}" if digits else str(whole)


def shorten_id(identity: str) -> str:
    """Return the short form of an id."""
    return identity.removeprefix("sha256:")[:SHORT_ID_LENGTH]


def width_of(text: str) -> int:
    """Return how many columns of a terminal a text takes. A Chinese character takes two."""
    if text.isascii():
        return len(text)
    # most tables need no library, and it would slow the start of every command
    import wcwidth

    return wcwidth.width(text, control_codes="ignore")


def ellipsis(text: str, most: int) -> str:
    """Truncate a text to `most` characters, ending with an ellipsis."""
    return text if len(text) <= most else text[: most - 1] + "…"


def fit_to_width(text: str, columns: int) -> str:
    """Like `ellipsis`, for a number of a terminal's columns."""
    if width_of(text) <= columns:
        return text
    kept = text[: columns - 1]
    while kept and width_of(kept) >= columns:
        kept = kept[:-1]
    return f"{kept}…"


def go_utc_text(text: str) -> str:
    """Format a time of the API like Go: `2026-11-23 14:23:43.62 +0000 UTC`."""
    return f"{text.rstrip('Z').replace('T', ' ')} +0000 UTC"


def go_time_text(text: str) -> str:
    """Format a time of the API like `--pretty`: `2026-11-23 14:23:43.62 +0000 utc`."""
    return go_utc_text(text).lower()


def utc_text(seconds: float) -> str:
    """Format a time like Docker's lists: `2026-11-26 11:35:37 +0000 UTC`."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} +0000 UTC"


def capitalize(text: str) -> str:
    """Capitalize the first letter, like Docker does for states."""
    return text[:1].upper() + text[1:]
