"""Lets a successor use the capacity of the task it replaces before that task has stopped (stop-first updates).

A task that is only being prepared uses no CPU or memory, so it may be assigned to the node of its predecessor while
that is still running. Host ports and generic resources are in use from the assignment on, so in those cases the old
task must stop first.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.phase import is_halted, starts_beside
from shoal.core.placement.filters import fits_beside
from shoal.core.placement.requests import request_for
from shoal.core.view import SwarmView
from shoal.model.actions import PatchTask
from shoal.model.objects import Node, Revision, Service, Task, TaskStatus
from shoal.model.states import TaskState

TAKEOVER_MESSAGE = "scheduler assigned task to the node of the task it replaces"


def fits_instead(
    task: Task,
    leaving: Task,
    node: Node | None,
    view: SwarmView,
    now_ns: int,
) -> bool:
    """Whether `node`, which runs `leaving`, could run `task` instead, according to the scheduler's filters.

    False if there is no such node.
    """
    if node is None or task.node_id not in ("", node.id):
        return False

    request = request_for(task, view.revision_of(task), view.service(task.service_id))
    return fits_beside(request, node, view, now_ns, lambda other: other.id != leaving.id)


def plan_takeovers(
    pending: Iterable[Task],
    patches: Iterable[PatchTask],
    view: SwarmView,
    now_ns: int,
) -> list[PatchTask]:
    """Return `patches`, in which successors that fit nowhere are assigned to the node of the task they replace.

    There is at most one per node and round, so that the next decision sees the effect of the first.

    Args:
        pending: the tasks for which `patches` was planned; those with desired state READY are considered.
        patches: the scheduler's decisions.
        now_ns: time of the new statuses.
    """
    planned = {patch.id: patch for patch in patches}
    taken = {patch.node_id for patch in planned.values()}
    for task in pending:
        service = view.service(task.service_id)
        is_placed = task.id in planned and planned[task.id].node_id
        if is_placed or service is None or not _may_take_over(task, service, view.revision_of(task)):
            continue
        for leaving in view.tasks_of_service(task.service_id):
            node = view.node(leaving.node_id)
            if leaving.node_id in taken or not _is_replaced(leaving, task):
                continue
            if fits_instead(task, leaving, node, view, now_ns):
                status = TaskStatus(state=TaskState.ASSIGNED, timestamp_ns=now_ns, message=TAKEOVER_MESSAGE)
                planned[task.id] = PatchTask(id=task.id, node_id=leaving.node_id, status=status)
                taken.add(leaving.node_id)
                break
    return list(planned.values())


def _may_take_over(task: Task, service: Service, revision: Revision) -> bool:
    if task.desired_state != TaskState.READY or starts_beside(service) or is_halted(service):
        return False
    needs = request_for(task, revision, service).needs
    return not needs.host_ports and not needs.generic


def _is_replaced(leaving: Task, task: Task) -> bool:
    """Whether `task` replaces `leaving`: same slot or node, but another revision."""
    same_place = leaving.slot == task.slot and (task.slot != 0 or leaving.node_id == task.node_id)
    runs = leaving.is_wanted and leaving.status.state == TaskState.RUNNING
    return same_place and runs and leaving.spec_version != task.spec_version
