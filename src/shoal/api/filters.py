"""The `filters` query parameter of list and prune routes: parsing, and matching shared by several routes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from shoal.errors import InvalidArgument
from shoal.language.golang_json import parse_json
from shoal.language.golang_regexp import TooComplex
from shoal.language.moments import parse_moment_ns
from shoal.language.pattern_search import PatternSearch

Filters = Mapping[str, tuple[str, ...]]


def parse_filters(text: str | None, allowed: frozenset[str]) -> Filters:
    """Parse `{"key": {"value": true}}` or the older form `{"key": ["value"]}`.

    Args:
        text: the query parameter; None or empty means no filter.
        allowed: the keys this route supports.

    Raises:
        InvalidArgument: `invalid filter` for malformed JSON, `invalid filter 'KEY'` for an unsupported key.
    """
    # clients written in Go send null for what they haven't set
    if not text or text == "null":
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
    if values is None:
        return ()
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


def matches_swarm_labels(labels: Mapping[str, str], wanted: Iterable[str]) -> bool:
    """Like `matches_labels`, for objects of the swarm: there, Docker reads `key=` as `key`."""
    pairs = (text.partition("=") for text in wanted)
    return all(key in labels and value in ("", labels[key]) for key, _, value in pairs)


def passes_labels(labels: Mapping[str, str], filters: Filters) -> bool:
    """Return whether labels pass the `label` and `label!` filters of a prune request.

    Each `label!` protects what has it. Docker spares only what has all of them.
    """
    unwanted = filters.get("label!", ())
    return matches_labels(labels, filters.get("label", ())) and not any(
        matches_labels(labels, (label,)) for label in unwanted
    )


def matches_prefix(text: str, prefixes: tuple[str, ...]) -> bool:
    """Return whether `text` starts with one of `prefixes`, or `prefixes` is empty."""
    return not prefixes or text.startswith(prefixes)


def pattern_filter(filters: Filters, key: str) -> Callable[[str], bool]:
    """Return a test for a filter whose values are regular expressions; without the filter, every text passes.

    This function and the test raise InvalidArgument if the search would hold up the daemon.
    """
    if key not in filters:
        return lambda _text: True

    def refusal(error: TooComplex) -> InvalidArgument:
        return InvalidArgument(f"invalid filter '{key}': too complex: {error}; use fewer or simpler patterns")

    try:
        search = PatternSearch(filters[key])
    except TooComplex as error:
        raise refusal(error) from None

    def passes(text: str) -> bool:
        try:
            return search.finds(text)
        except TooComplex as error:
            raise refusal(error) from None

    return passes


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
    words = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
    meanings = {words.get(value.lower()) for value in values}
    if len(meanings) > 1 or None in meanings:
        raise InvalidArgument(f"invalid filter '{key}=[{' '.join(values)}]': use either true or false")
    return meanings.pop()
