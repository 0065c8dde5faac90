"""Finds the slots of a replicated service that a plan need not examine.

When a node fails, few of a large service's slots are concerned, and examining one costs much more than seeing
that it is steady. A plan is the same with and without this shortcut (`tests/property/test_steady_slots.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.core.orchestrate.phase import is_unfinished
from shoal.core.orchestrate.slots import RevisionOf, group, is_dirty, must_leave
from shoal.core.services.defaults import wanted_replicas
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState


def steady_slots(
    service: Service,
    tasks: Collection[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    crowded_out: Collection[str],
) -> set[int]:
    """Return the slots with one task that runs where it may stay, and otherwise only tasks that have ended.

    There are none while an update or a surplus has to compare slots with each other.
    """
    if is_unfinished(service):
        return set()
    running, unsteady, ended = set[int](), set[int](), set[int]()
    current_versions = {service.spec_version}
    may_stay: dict[str, bool] = {}
    for task in tasks:
        state, desired = task.status.state, task.desired_state
        if desired == TaskState.SHUTDOWN and state > TaskState.RUNNING and not task.withheld:
            ended.add(task.slot)
            continue
        if task.withheld or (task.spec_version not in current_versions and is_dirty(task, service, revision_of, None)):
            return set()
        current_versions.add(task.spec_version)
        if not state == desired == TaskState.RUNNING or task.slot in running or task.id in crowded_out:
            unsteady.add(task.slot)
            continue
        if task.node_id not in may_stay:
            may_stay[task.node_id] = not must_leave(task, nodes.get(task.node_id), revision_of)
        (running if may_stay[task.node_id] else unsteady).add(task.slot)
    steady = running - unsteady
    others = group((task for task in tasks if task.slot not in steady), by_node=False) if ended - steady else {}
    # in a slot without an active task, the newest one says whether an update is due, even if it has ended
    is_update_due = any(slot.latest.spec_version not in current_versions for slot in others.values())
    return set() if is_update_due or len(running | unsteady | ended) > wanted_replicas(service) else steady
