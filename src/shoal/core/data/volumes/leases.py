"""Leases: a task of a service with `shoal.stateful.failover` runs only while the leader keeps allowing it.

In each slot, only the oldest task that hasn't ended gets a lease. Its node kills it when that runs out. The leader
declares it ended only after the lease and a margin, so the next task of the slot can't run beside it.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.slots import age_key
from shoal.core.settings.service import FAILOVER, has_default_lease, waits_for_host
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.objects import Task, node_name
from shoal.model.states import TaskState

# for the kill itself; a twentieth of the lease is added for clocks that run at different speeds
MARGIN_NS = 3 * SECOND_NS
RENEWALS_PER_LEASE = 6
MAX_RENEWAL_PERIOD_NS = 5 * SECOND_NS
EXPIRED_TEXT = f"task: killed because its node could not renew its lease ({FAILOVER})"


def lease_holders(view: SwarmView, tasks: Iterable[Task]) -> list[tuple[Task, int]]:
    """Return those of the tasks that may have a lease, each with its duration.

    A slot is known by the name of its service, so that it is the same in a service that was created anew. A task
    without a lease on a node that is down would never end, so `shared/lost_writers.py` decides about it.
    """
    oldest: dict[tuple[str, int], Task] = {}
    for task in sorted(tasks, key=age_key):
        is_given = task.status.state >= TaskState.ASSIGNED
        if task.status.state.is_terminal or not (task.is_wanted or is_given):
            continue
        spec = view.revision_of(task).spec
        if FAILOVER.of(spec.labels) or not is_down(view.node(task.node_id)):
            oldest.setdefault((spec.name, task.slot), task)
    found = ((task, FAILOVER.of(view.revision_of(task).spec.labels)) for task in oldest.values())
    return [(task, duration_ns) for task, duration_ns in found if duration_ns and task.node_id]


def renewal_period_ns(duration_ns: int) -> int:
    return min(duration_ns // RENEWALS_PER_LEASE, MAX_RENEWAL_PERIOD_NS)


def certain_end_ns(duration_ns: int) -> int:
    """Return how long after its last lease a task is dead for certain."""
    return duration_ns + duration_ns // 20 + MARGIN_NS


def ends_with_its_lease(view: SwarmView, task: Task) -> bool:
    """Whether a task on a node that is down may count as ended. Its service may have begun to wait for its host."""
    service = view.service(task.service_id)
    if not is_down(view.node(task.node_id)):
        return False
    if service is not None:
        return not waits_for_host(service.spec.labels)
    if not task.status.served_plugin_volumes or not has_default_lease(view.revision_of(task).spec.labels):
        return True
    # the wait has gone with the service, so it is up to the next one with that volume
    heirs = [heir for name in task.status.served_plugin_volumes for heir in view.services_mounting(name)]
    return bool(heirs) and not any(waits_for_host(heir.spec.labels) for heir in heirs)


def expiry(view: SwarmView, task: Task, now_ns: int) -> PatchTask:
    """Return the patch that ends a task in place of its node. That is no failure of the task's own."""
    node = node_name(view.node(task.node_id), task.node_id)
    status = replace(
        task.status,
        state=TaskState.FAILED,
        timestamp_ns=now_ns,
        err=f"task: its lease has run out while node {node} was down ({FAILOVER})",
        interrupted=True,
    )
    return PatchTask(id=task.id, status=status)
