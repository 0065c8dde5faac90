"""Whether a service that has moved works in the other swarm.

A task that has ended never counts, not even with exit code 0: it may be a server that has given up.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.migrate.inventory import is_running
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct


class Sighting(Struct):
    """When a task was first and last seen running. `slot`: its node's id if its service is global."""

    slot: int | str
    first_at: float
    last_at: float


def with_sightings(earlier: Mapping[str, Sighting], tasks: Iterable[ReadOnlyJson], now: float) -> dict[str, Sighting]:
    """Return a service's sightings by task id, after another look at its tasks."""
    sightings = dict(earlier)
    for task in filter(is_running, tasks):
        first_at = earlier[task["ID"]].first_at if task["ID"] in earlier else now
        sightings[task["ID"]] = Sighting(slot=task.get("Slot") or task["NodeID"], first_at=first_at, last_at=now)
    return sightings


def stable_slot_count(sightings: Mapping[str, Sighting], stable_seconds: float) -> int:
    """Return how many slots have had a task that lasted. Workers that renew themselves may never all last at once."""
    return len({each.slot for each in sightings.values() if each.last_at - each.first_at >= stable_seconds})
