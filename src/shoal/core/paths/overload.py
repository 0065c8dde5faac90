"""Tells which of a node's own tasks can't keep up with new connections. Pure.

Published ports and virtual IPs see no requests. But the kernel queues the connections that a server hasn't accepted
yet, and a server that is frozen or has no free worker leaves them there.
"""

from __future__ import annotations

from shoal.core.paths.routes import SPILL_SECONDS
from shoal.model.base import Struct


class Overload(Struct):
    """`queuing_ids`: the tasks with a queue at the last reading. `until_seconds`: by the ids of overloaded tasks."""

    queuing_ids: frozenset[str] = frozenset()
    until_seconds: dict[str, float] = {}


def next_overload(before: Overload, queuing_ids: frozenset[str], now_seconds: float) -> Overload:
    """A single reading may catch a connection that has only just arrived, so it takes two in a row."""
    until_seconds = {task_id: until for task_id, until in before.until_seconds.items() if until > now_seconds}
    for task_id in queuing_ids & before.queuing_ids:
        until_seconds[task_id] = now_seconds + SPILL_SECONDS
    return Overload(queuing_ids=queuing_ids, until_seconds=until_seconds)
