"""Stateful replicas start in ascending order, and are updated and removed in descending order.

The first member of a cluster often sets it up for the others. So `db.2` gets a node once `db.1` runs, or once the
container of `db.1` has had 15 seconds to become healthy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.orchestrate.slots import has_run
from shoal.core.services.data_sources import runs_once, sources_of
from shoal.core.services.defaults import is_replicated
from shoal.core.services.stateful import is_stateful
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import (
    wait_of,
)
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Cluster, Service, Task
from shoal.model.states import TaskState
from shoal.model.status.waits import WaitKind

# Members of a cluster may need each other to become healthy, so a slot waits only this long for the health of another.
HEALTH_TIMEOUT_NS = 15 * SECOND_NS


def has_ordered_slots(service: Service, cluster: Cluster | None) -> bool:
    """Whether a service's slots start, update and shrink in order."""
    spec = service.spec
    if not is_replicated(spec) or runs_once(spec):
        return False
    return is_stateful(spec, sources_of(spec, service.id, 1), cluster)


def awaited_slot(view: SwarmView, task: Task, slots: Mapping[int, list[Task]], now_ns: int) -> tuple[int, int | None]:
    """Return the lower slot that a slot's first task waits for, or 0, and when that wait ends at the latest.

    A slot that has failed, or can't start because of its node, holds no other up.
    """
    if len(_kept(slots[task.slot])) > 1:
        return 0, None
    lower_slots = sorted(slot for slot in slots if slot < task.slot)
    for number in lower_slots:
        tasks = _kept(slots[number])
        if len(tasks) != 1 or not _is_starting(view, tasks[0]):
            continue
        container = tasks[0].status.container
        if container is None or not container.pid:
            return number, None
        due_ns = tasks[0].status.applied_at_ns + HEALTH_TIMEOUT_NS
        if due_ns > now_ns:
            return number, due_ns
    return 0, None


def _kept(tasks: Iterable[Task]) -> list[Task]:
    return [task for task in tasks if task.desired_state < TaskState.REMOVE]


def _is_starting(view: SwarmView, task: Task) -> bool:
    is_blocked = task.awaited_node_id or wait_of(task, WaitKind.FREE_NODE) or is_down(view.node(task.node_id))
    return task.is_wanted and task.status.state < TaskState.RUNNING and not has_run(task) and not is_blocked
