"""Tells which of a node's own tasks can't keep up with new connections. Pure.

Published ports and virtual IPs see no requests. But the kernel queues the connections that a server hasn't accepted
yet, and a server that is frozen or has no free worker leaves them there.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.model.base import Struct

SPILL_SECONDS = 30.0


class Overload(Struct):
    """`queuing_ids`: the tasks with a queue at the last reading. `until_seconds`: by the ids of overloaded tasks."""

    queuing_ids: frozenset[str] = frozenset()
    until_seconds: dict[str, float] = {}


def next_overload(before: Overload, queuing_ids: frozenset[str], now_seconds: float) -> Overload:
    """A single reading may catch a connection that has only just arrived, so it takes two in a row."""
    until_seconds = next_spills(before.until_seconds, queuing_ids & before.queuing_ids, now_seconds)
    return Overload(queuing_ids=queuing_ids, until_seconds=until_seconds)


def next_spills(before: Mapping[str, float], overloaded: Iterable[str], now_seconds: float) -> dict[str, float]:
    """Return until when each task or route gets help. That lasts a while, or its load would return at once."""
    lasting = {key: until for key, until in before.items() if until > now_seconds}
    return lasting | dict.fromkeys(overloaded, now_seconds + SPILL_SECONDS)
