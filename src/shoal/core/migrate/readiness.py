"""Whether a service that has moved works in the other swarm.

The leader judges Shoal's tasks. Docker gives no verdict, so its tasks are watched from outside.
A task that has ended never counts, not even with exit code 0: it may be a server that has given up.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.deployments.service_reports import ServiceReport, ServiceReporter
from shoal.core.migrate.inventory import is_running
from shoal.core.view import SwarmView
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct
from shoal.model.objects import Service, Task


def report_on_adopted(view: SwarmView, service: Service, expected_count: int, now_ns: int) -> ServiceReport:
    """Judge a service as a deployment judges a new one, but ask for no more tasks than ran in the other swarm."""

    class Reporter(ServiceReporter):
        def _wanted_count(self) -> int:
            return expected_count

        def _works(self, task: Task) -> bool:
            return task.is_ready and super()._works(task)

    return Reporter(view, service, service.meta.created_at_ns, now_ns, is_awaited=False).report(expects_rollback=True)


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
