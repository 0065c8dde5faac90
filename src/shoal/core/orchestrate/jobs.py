"""Jobs: tasks that run to completion, a number of times or once per node.

A run is identified by its iteration; tasks of earlier runs are removed. Within a run, a slot (numbered from 0) or node
is done when one of its tasks is COMPLETE. A failed task is retried according to the restart policy. When that gives up,
the slot is never retried, and the job never counts as complete.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from shoal.core.orchestrate.global_ import nodes_to_fill
from shoal.core.orchestrate.plan import MAX_NEW_SLOTS, NewId, Plan
from shoal.core.orchestrate.restart import Restarts, plan_orphans
from shoal.core.orchestrate.slots import RevisionOf, Slot, group
from shoal.core.services import constraint
from shoal.core.settings.service import HISTORY
from shoal.model.objects import Node, Service, Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import Availability, NodeState, TaskState


def plan(
    service: Service,
    tasks: Iterable[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
    new_id: NewId,
    crowded_out: Collection[str] = (),
) -> Plan:
    """Plan the tasks of a job of either kind. `crowded_out`: see `Restarts`."""
    result = Plan()
    if service.ran_elsewhere:
        return result
    tasks = tuple(tasks)
    plan_orphans(result, tasks, nodes, now_ns)
    iteration = service.job_status.iteration if service.job_status else None
    current = []
    kept = _iterations_kept(service, tasks)
    for task in tasks:
        if task.job_iteration == iteration:
            current.append(task)
        elif task.job_iteration not in kept:
            result.desire(task, TaskState.REMOVE, "it belongs to an earlier run")
        elif not task.status.state.is_terminal:
            result.desire(task, TaskState.SHUTDOWN, "another run has begun")
    restarts = Restarts(result, service, nodes, revision_of, now_ns, new_id, crowded_out)
    if service.spec.mode.replicated_job is not None:
        _plan_replicated(result, service, group(current, by_node=False, nodes=nodes), restarts, now_ns, new_id)
    else:
        _plan_global(result, service, current, nodes, revision_of, restarts, now_ns, new_id)
    return result


def _iterations_kept(service: Service, tasks: Iterable[Task]) -> frozenset[int]:
    """Return the earlier runs whose tasks are kept: as many as the service's label says, by default none."""
    count = HISTORY.of(service.spec.labels) or 0
    present = service.job_status.iteration if service.job_status else 0
    before = {task.job_iteration for task in tasks if task.job_iteration is not None and task.job_iteration < present}
    return frozenset(sorted(before, reverse=True)[:count])


def is_done(slot: Slot) -> bool:
    """Whether a task of the slot has completed successfully."""
    return any(task.status.state == TaskState.COMPLETE for task in slot.tasks)


def _plan_replicated(
    result: Plan, service: Service, slots: Mapping[SlotKey, Slot], restarts: Restarts, now_ns: int, new_id: NewId
) -> None:
    job = service.spec.mode.replicated_job
    assert job is not None, "the caller has checked this"
    total, at_once = job.total_completions or 0, job.max_concurrent or 0
    busy = 0
    for place, slot in slots.items():
        if is_done(slot):
            _end_others(result, slot)
            continue
        restarts.plan(slot)
        busy += place in result.created_places or any(result.is_wanted(task) for task in slot.active)
    free = (number for number in range(total) if number not in slots)
    for _, number in zip(range(min(at_once - busy, MAX_NEW_SLOTS)), free, strict=False):
        result.create(service, new_id, now_ns, TaskState.COMPLETE, f"{total} should complete", slot=number)


def _plan_global(
    result: Plan,
    service: Service,
    tasks: list[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    restarts: Restarts,
    now_ns: int,
    new_id: NewId,
) -> None:
    placement = service.spec.task_template.placement
    constraints = constraint.parse(placement.constraints) if placement else ()
    slots = group(tasks, by_node=True)
    for place, slot in slots.items():
        node = nodes.get(str(place))
        if is_done(slot):
            _end_others(result, slot)
        elif node is None:
            _end_all(result, slot, "its node was removed")
        elif node.spec.availability == Availability.DRAIN:
            _end_all(result, slot, "its node is drained")
        elif node.status.state == NodeState.DOWN:
            # It can't run elsewhere and may still be running there; when the node is back, its task is simply known
            # again.
            continue
        elif not constraint.matches_all(constraints, node):
            _end_all(result, slot, "its node no longer meets the requirements")
        elif node.spec.availability != Availability.PAUSE:
            restarts.plan(slot)
    for node in nodes_to_fill(slots, nodes, constraints, revision_of):
        result.create(service, new_id, now_ns, TaskState.COMPLETE, "to run once on its node", node_id=node.id)


def _end_others(result: Plan, slot: Slot) -> None:
    """Stop tasks next to a completed one, created as replacements when its node seemed lost."""
    for task in (*slot.active, *slot.stranded):
        if task.status.state != TaskState.COMPLETE:
            result.desire(task, TaskState.SHUTDOWN, "another task of its slot is complete")


def _end_all(result: Plan, slot: Slot, why: str) -> None:
    for task in slot.active:
        result.desire(task, TaskState.SHUTDOWN, why)
