"""The `filters` query parameter of list and prune routes: parsing, and matching shared by several routes."""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Mapping
from functools import lru_cache

from shoal.errors import InvalidArgument
from shoal.language.golang_json import parse_json
from shoal.language.moments import parse_moment_ns

Filters = Mapping[str, tuple[str, ...]]

MAX_PATTERN_LENGTH = 1024
MAX_REPEATS = 3
MAX_CHOICES = 6


def parse_filters(text: str | None, allowed: frozenset[str]) -> Filters:
    """Parse `{"key": {"value": true}}` or the older form `{"key": ["value"]}`.

    Args:
        text: the query parameter; None or empty means no filter.
        allowed: the keys this route supports.

    Raises:
        InvalidArgument: `invalid filter` for malformed JSON, `invalid filter 'KEY'` for an unsupported key.
    """
    if not text:
        return {}
    try:
        value = parse_json(text.encode())
    except InvalidArgument:
        raise InvalidArgument("invalid filter") from None
    if not isinstance(value, dict):
        raise InvalidArgument("invalid filter")
    filters = {key: _values_of(values) for key, values in value.items()}
    for key in filters:
        if key not in allowed:
            raise InvalidArgument(f"invalid filter '{key}'")
    return {key: values for key, values in filters.items() if values}


def _values_of(values: object) -> tuple[str, ...]:
    if isinstance(values, dict):
        return tuple(key for key, wanted in values.items() if wanted)
    if isinstance(values, list) and all(isinstance(value, str) for value in values):
        return tuple(values)
    raise InvalidArgument("invalid filter")


def matches_labels(labels: Mapping[str, str], wanted: Iterable[str]) -> bool:
    """Return whether `labels` satisfy every filter in `wanted` (`key` or `key=value`)."""
    for text in wanted:
        key, equals, value = text.partition("=")
        if key not in labels or (equals and labels[key] != value):
            return False
    return True


def passes_labels(labels: Mapping[str, str], filters: Filters) -> bool:
    """Return whether labels pass the `label` and `label!` filters of a prune request."""
    unwanted = filters.get("label!", ())
    return matches_labels(labels, filters.get("label", ())) and not any(
        matches_labels(labels, (label,)) for label in unwanted
    )


def matches_prefix(text: str, prefixes: tuple[str, ...]) -> bool:
    """Return whether `text` starts with one of `prefixes`, or `prefixes` is empty."""
    return not prefixes or text.startswith(prefixes)


def matches_name(name: str, pattern: str) -> bool:
    """Return whether a name contains a text, or a match of it as a regular expression. Raises InvalidArgument."""
    expression = name_expression(pattern)
    return pattern in name or (expression is not None and expression.search(name) is not None)


@lru_cache(maxsize=64)
def name_expression(pattern: str) -> re.Pattern[str] | None:
    """Compile a filter for names; None if it is no regular expression, which matches nothing in Docker either.

    Raises:
        InvalidArgument: matching could take long. Python backtracks, and would stop the whole daemon meanwhile.
    """
    plain = re.sub(r"\\.", "", pattern)
    repeats = max(len(re.findall(r"[*+{]", part)) for part in (plain.split("|") if "(" not in plain else (plain,)))
    is_nested = re.search(r"\)[*+{]", plain) is not None
    choices = plain.count("?") + plain.count("(")
    if len(pattern) > MAX_PATTERN_LENGTH or is_nested or repeats > MAX_REPEATS or choices > MAX_CHOICES:
        raise InvalidArgument(
            f"invalid filter 'name={pattern[:80]}': too complex; use at most {MAX_PATTERN_LENGTH} characters, "
            f"{MAX_REPEATS} repetitions and {MAX_CHOICES} groups or options, and repeat no group"
        )
    try:
        with warnings.catch_warnings(action="ignore"):
            return re.compile(pattern)
    except (re.error, OverflowError):
        return None


def parse_until(values: tuple[str, ...], now_ns: int) -> int | None:
    """Parse the `until` filter, a time or an age (`24h`), as nanoseconds since the epoch; None if absent.

    Raises:
        InvalidArgument: several values, or a malformed one.
    """
    if not values:
        return None
    if len(values) > 1:
        raise InvalidArgument("more than one until filter specified")
    try:
        return parse_moment_ns(values[0], now_ns)
    except ValueError:
        raise InvalidArgument(
            f"invalid filter 'until={values[0]}': use a time such as 2020-01-02T15:04 or an age such as 24h"
        ) from None


def parse_boolean(values: tuple[str, ...], key: str) -> bool | None:
    """Parse a boolean filter; None if absent. Raises InvalidArgument."""
    if not values:
        return None
    words = {"1": True, "true": True, "0": False, "false": False}
    if len(values) > 1 or values[0].lower() not in words:
        raise InvalidArgument(f"invalid filter '{key}=[{' '.join(values)}]'")
    return words[values[0].lower()]
