"""One scheduling round: every pending task gets a node, or the reason why there is none.

A round has three steps. `hold_back` keeps the tasks that wait for another service, `data_placement.py` decides for
those with data, and `plan_placement` places the rest by load, the tasks of one revision together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.placement.failing_nodes import Avoidance, FailingNodes
from shoal.core.placement.filters import Request
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import Placement, confirm, place
from shoal.core.placement.requests import request_for
from shoal.core.schedule.dependencies import health_wait, what_is_waited_for
from shoal.core.schedule.successors import Successors
from shoal.core.services.data_sources import has_named_volumes
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import (
    new_wait,
    wait_message,
)
from shoal.core.view import SwarmView
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.objects import Service, Task, TaskStatus, node_name
from shoal.model.states import TaskState
from shoal.model.status.waits import Wait, WaitKind

ASSIGNED_MESSAGE = "scheduler assigned task to node"
CONFIRMED_MESSAGE = "scheduler confirmed task can run on preassigned node"


def plan_placement(
    tasks: Iterable[Task],
    infos: dict[str, NodeInfo],
    view: SwarmView,
    now_ns: int,
    successors: Successors,
) -> list[PatchTask]:
    """Plan a round for the tasks that are PENDING, should run, and wait for nothing else. Modifies `infos`."""
    groups: dict[tuple[str, int, Avoidance], list[Task]] = {}
    preassigned: list[Task] = []
    failing_nodes = FailingNodes(view, infos)
    for task in tasks:
        if task.node_id:
            preassigned.append(task)
        else:
            groups.setdefault((task.service_id, task.spec_version, failing_nodes.avoidance_of(task)), []).append(task)
    patches: list[PatchTask | None] = []
    for task in preassigned:
        request = request_for(task, view.revision_of(task), view.service(task.service_id))
        found = confirm(request, task.node_id, infos)
        patches.append(placement_patch(task, found, CONFIRMED_MESSAGE, now_ns))
    cut_offs = CutOffs(view)
    for (_, _, after_failures), members in groups.items():
        members.sort(key=lambda task: (task.slot, task.id))
        avoidance = avoiding_broken_links(after_failures, view, cut_offs, members[0])
        service = view.service(members[0].service_id)
        request = request_for(members[0], view.revision_of(members[0]), service)
        cut_off_ids = cut_offs.worst_nodes_for(view.revision_of(members[0]).spec)
        barred_ids = avoidance.blamed_ids | cut_off_ids
        unwanted_ids: Collection[str] = barred_ids
        # a request waits for a service that wakes, so it starts where its image is
        last_node_id = service.scaling.node_id if service is not None and service.scaling is not None else ""
        if last_node_id in infos and not cut_off_ids and not avoidance.doubted_ids:
            unwanted_ids = infos.keys() - {last_node_id}
        connected = _successors_of_connected_tasks(members, cut_off_ids, view)
        placements: dict[str, Placement] = {}
        if connected:
            found = place_on_connected_nodes(request, len(connected), infos, avoidance, cut_off_ids)
            placements |= successors.distribute(connected, found, request, barred_ids)
        others = [task for task in members if task.id not in placements]
        found = place(request, len(others), infos, unwanted_ids, avoidance.doubted_ids)
        placements |= successors.distribute(others, found, request, barred_ids)
        patches += (placement_patch(task, placements[task.id], ASSIGNED_MESSAGE, now_ns) for task in members)
    return [patch for patch in patches if patch is not None]


def avoiding_broken_links(avoidance: Avoidance, view: SwarmView, cut_offs: CutOffs, task: Task) -> Avoidance:
    """Let an update take a service to no further end of a broken link, since its clients may be at the other end."""
    if not cut_offs.end_ids:
        return avoidance
    running = [each for each in view.tasks_of_service(task.service_id) if each.status.state == TaskState.RUNNING]
    if all(each.spec_version == task.spec_version for each in running):
        return avoidance
    further_ids = cut_offs.end_ids - {each.node_id for each in running}
    return replace(avoidance, blamed_ids=avoidance.blamed_ids | further_ids)


def nodes_out_of_reach(view: SwarmView, cut_offs: CutOffs, task: Task) -> set[str]:
    """Return the nodes on which an update would exchange a working task for one behind a broken link."""
    cut_off_ids = cut_offs.worst_nodes_for(view.revision_of(task).spec)
    return cut_off_ids if _successors_of_connected_tasks([task], cut_off_ids, view) else set()


def _successors_of_connected_tasks(members: list[Task], cut_off_ids: Collection[str], view: SwarmView) -> list[Task]:
    """Return the tasks with which an update replaces a task that runs on a node with good paths.

    For other tasks, a node that is cut off is better than none. These would exchange a working task for a failing one.
    """
    if not cut_off_ids:
        return []
    slots = set()
    for task in view.tasks_of_service(members[0].service_id):
        is_outdated = task.spec_version != members[0].spec_version
        is_connected = task.node_id not in cut_off_ids and not is_down(view.node(task.node_id))
        if is_outdated and is_connected and task.status.state == TaskState.RUNNING:
            slots.add(task.slot)
    return [task for task in members if task.slot in slots]


def place_on_connected_nodes(
    request: Request, count: int, infos: dict[str, NodeInfo], avoidance: Avoidance, cut_off_ids: Collection[str]
) -> Placement:
    """A task that gets no node lacks room like any other, so its update may stop the old task and take that node."""
    connected = {node_id: info for node_id, info in infos.items() if node_id not in cut_off_ids}
    found = place(request, count, connected, avoidance.blamed_ids, avoidance.doubted_ids)
    names = sorted(node_name(info.node, node_id) for node_id, info in infos.items() if node_id in cut_off_ids)
    if not found.explanation or not names:
        return found
    return replace(found, explanation=f"{found.explanation}, and a broken link cuts off {', '.join(names)}")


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


def placement_patch(task: Task, found: Placement, message: str, now_ns: int) -> PatchTask | None:
    """Return the patch that gives a task the node of a placement, or says why there is none."""
    if not found.node_ids:
        return keep_pending(task, found.explanation, now_ns)
    return PatchTask(
        id=task.id,
        node_id=found.node_ids[0],
        status=TaskStatus(state=TaskState.ASSIGNED, timestamp_ns=now_ns, message=message),
        generic_resources=found.claims[0] or None,
    )
