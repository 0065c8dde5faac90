"""Moves a task to another node: a second task in its slot starts there, and then the first one is stopped.

The second task `replaces` the first, and counts as incoming until it runs. If it fails, or an update starts
meanwhile, it is removed and the first one stays.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.orchestrate.phase import is_unfinished
from shoal.core.orchestrate.plan import NewId, Plan, new_task
from shoal.core.orchestrate.slots import RevisionOf, Slot, group, has_no_place, is_dirty
from shoal.core.services.defaults import is_replicated
from shoal.core.settings.service import PROGRESS_DEADLINE, REBALANCE
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Create
from shoal.model.objects import Node, Service, Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import TaskState

MOVES_A_MINUTE = 6
MOVE_INTERVAL_NS = 60 * SECOND_NS // MOVES_A_MINUTE


def is_rebalanced(service: Service) -> bool:
    """Whether to move a service's tasks if they are uneven: always, or until they are even after a user's request."""
    return is_replicated(service.spec) and (service.rebalancing or REBALANCE.of(service.spec.labels) == "auto")


def is_incoming(task: Task, slot: Slot) -> bool:
    """Whether a task is about to replace another one that should still be running."""
    is_coming = bool(task.replaces) and task.status.state < TaskState.RUNNING
    return is_coming and any(other.id == task.replaces for other in slot.active)


def plan_incoming_tasks(
    plan: Plan,
    service: Service,
    slots: Mapping[SlotKey, Slot],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
) -> None:
    """Stop tasks whose successors on other nodes are running, and remove successors that can't start."""
    for slot in slots.values():
        for task in slot.active if len(slot.active) > 1 else ():
            replaced = next((other for other in slot.active if other.id == task.replaces), None)
            if replaced is None:
                continue
            if task.status.state == TaskState.RUNNING:
                plan.desire(replaced, TaskState.SHUTDOWN, "it was moved to another node")
            elif task.status.state < TaskState.RUNNING:
                is_outdated = is_dirty(task, service, revision_of, nodes.get(task.node_id))
                due_at_ns = task.meta.created_at_ns + PROGRESS_DEADLINE.of(service.spec.labels)
                if has_no_place(task) or due_at_ns <= now_ns or is_outdated:
                    plan.desire(task, TaskState.SHUTDOWN, "the move was cancelled")
                else:
                    plan.wake(due_at_ns)


def unmet_requirements(
    service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node], revision_of: RevisionOf
) -> tuple[list[Task], str]:
    """Return the tasks that can be moved, one per slot, or the reason why none can be now."""
    status = service.update_status
    if status is not None and is_unfinished(service):
        return [], f"its update is {status.state}"
    settled: list[Task] = []
    for slot in group(tasks, by_node=False).values():
        if any(is_incoming(task, slot) for task in slot.active):
            return [], "a task is being moved"
        if len(slot.active) != 1 or slot.active[0].status.state != TaskState.RUNNING:
            return [], f"slot {slot.place} is not running yet"
        task = slot.active[0]
        if is_dirty(task, service, revision_of, nodes.get(task.node_id)):
            return [], "its update has not started yet"
        settled.append(task)
    return settled, ""


def next_move_at_ns(tasks: Iterable[Task]) -> int:
    """Return when the next task may be moved; the number of moves per minute is limited."""
    last_ns = max((task.meta.created_at_ns for task in tasks if task.replaces), default=0)
    return last_ns + MOVE_INTERVAL_NS if last_ns else 0


def move_task(service: Service, task: Task, to_node_id: str, new_id: NewId, now_ns: int) -> Create:
    """Return the action that creates a task to replace `task` on another node."""
    return Create(
        object=new_task(
            new_id(),
            now_ns,
            service_id=task.service_id,
            spec_version=service.spec_version,
            slot=task.slot,
            node_id=to_node_id,
            desired_state=TaskState.RUNNING,
            replaces=task.id,
        )
    )
