"""One scheduling round: every pending task gets a node, or the reason why there is none.

A round has three steps. `hold_back` keeps the tasks that wait for another service, `data_placement.py` decides for
those with data, and `plan_placement` places the rest by load, the tasks of one revision together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import Placement, confirm, place
from shoal.core.placement.requests import avoided_nodes, request_for
from shoal.core.schedule.dependencies import health_wait, what_is_waited_for
from shoal.core.services.data_sources import has_named_volumes
from shoal.core.tasks.waits import (
    new_wait,
    wait_message,
)
from shoal.core.view import SwarmView
from shoal.model.actions import PatchTask
from shoal.model.objects import Service, Task, TaskStatus
from shoal.model.states import TaskState
from shoal.model.status.waits import Wait, WaitKind

ASSIGNED_MESSAGE = "scheduler assigned task to node"
CONFIRMED_MESSAGE = "scheduler confirmed task can run on preassigned node"


def plan_placement(
    tasks: Iterable[Task],
    infos: dict[str, NodeInfo],
    view: SwarmView,
    now_ns: int,
) -> list[PatchTask]:
    """Plan a round for the tasks that are PENDING, should run, and wait for nothing else. Modifies `infos`."""
    groups: dict[tuple[str, int, frozenset[str]], list[Task]] = {}
    preassigned: list[Task] = []
    for task in tasks:
        if task.node_id:
            preassigned.append(task)
        else:
            groups.setdefault((task.service_id, task.spec_version, avoided_nodes(task)), []).append(task)
    patches: list[PatchTask | None] = []
    for task in preassigned:
        request = request_for(task, view.revision_of(task), view.service(task.service_id))
        found = confirm(request, task.node_id, infos)
        patches.append(placement_patch(task, found, 0, CONFIRMED_MESSAGE, now_ns))
    cut_offs = CutOffs(view)
    for (_, _, avoided), members in groups.items():
        members.sort(key=lambda task: (task.slot, task.id))
        service = view.service(members[0].service_id)
        request = request_for(members[0], view.revision_of(members[0]), service)
        # a request waits for a service that wakes, so it starts where its image is
        unwanted_ids: Collection[str] = avoided
        if not avoided and service is not None and service.scaling is not None and service.scaling.node_id in infos:
            unwanted_ids = infos.keys() - {service.scaling.node_id}
        cut_off_ids = cut_offs.worst_nodes_for(view.revision_of(members[0]).spec)
        if cut_off_ids:
            unwanted_ids = avoided | cut_off_ids
        found = place(request, len(members), infos, unwanted_ids)
        for position, task in enumerate(members):
            patches.append(placement_patch(task, found, position, ASSIGNED_MESSAGE, now_ns))
    return [patch for patch in patches if patch is not None]


def hold_back(tasks: Iterable[Task], view: SwarmView, now_ns: int) -> tuple[list[Task], list[PatchTask]]:
    """Separate the tasks that may be placed from those that wait for a service, with the status that says which."""
    waits: dict[str, Wait | None] = {}
    free, patches = [], []
    for task in tasks:
        if task.service_id not in waits:
            service = view.service(task.service_id)
            waits[task.service_id] = _reason_to_wait(service, view, now_ns) if service is not None else None
        wait = waits[task.service_id]
        if wait is None or task.is_restart:
            free.append(task)
        elif (patch := keep_pending(task, wait, now_ns)) is not None:
            patches.append(patch)
    return free, patches


def ends_of_waits_ns(tasks: Iterable[Task], view: SwarmView, now_ns: int) -> list[int]:
    """Return the times at which `hold_back` lets some of these tasks go although nothing has changed."""
    services = filter(None, map(view.service, sorted({task.service_id for task in tasks})))
    ends_ns = [health_wait(service, view).until_ns for service in services]
    return [end_ns for end_ns in ends_ns if end_ns > now_ns]


def _reason_to_wait(service: Service, view: SwarmView, now_ns: int) -> Wait | None:
    if service.awaits_start and has_named_volumes(service.spec):
        return new_wait(WaitKind.ADOPTION, service.spec.name)
    for_dependency = what_is_waited_for(service, view)
    if for_dependency is not None:
        return for_dependency
    for_health = health_wait(service, view)
    return for_health.reason if for_health.until_ns > now_ns else None


def keep_pending(task: Task, reason: Wait | str, now_ns: int, awaited_node_id: str = "") -> PatchTask | None:
    """Return the patch that says why a task has no node; None if its status says so already.

    `reason`: what it waits for, or the explanation why no node suits it.
    """
    if isinstance(reason, Wait):
        wait, err = reason, wait_message(reason)
    else:
        wait, err = None, reason
    if task.status.err == err and task.awaited_node_id == awaited_node_id:
        return None
    status = TaskStatus(state=TaskState.PENDING, timestamp_ns=now_ns, message=task.status.message, err=err, wait=wait)
    return PatchTask(id=task.id, status=status, awaited_node_id=awaited_node_id)


def placement_patch(task: Task, found: Placement, position: int, message: str, now_ns: int) -> PatchTask | None:
    """Return the patch that gives a task the node at `position` of a placement, or says why there is none."""
    if position >= len(found.node_ids):
        return keep_pending(task, found.explanation, now_ns)
    return PatchTask(
        id=task.id,
        node_id=found.node_ids[position],
        status=TaskStatus(state=TaskState.ASSIGNED, timestamp_ns=now_ns, message=message),
        generic_resources=found.claims[position] or None,
    )
