"""Whether a member may be stopped now. Updates, drains, moves, backups and upgrades all ask `reason_to_keep`."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.paths.reports import failing_paths
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import QUORUM
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS
from shoal.model.base import replace
from shoal.model.members import MEMBERS, Members
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import NodeState, TaskState

# fewer members survive no loss
MIN_MEMBERS = 3


def has_members(service: Service) -> bool:
    return QUORUM.of(service.spec.labels)


def stored_members(view: SwarmView, service: Service) -> Members:
    return MEMBERS.get(view, service.id) or Members(service_name=service.spec.name)


def ready_members(view: SwarmView, service: Service) -> dict[int, Task]:
    """Return the members that count, by slot: running, ready, not paused, and on a node that is connected."""
    paused = {
        slot
        for slot, (key, results) in stored_members(view, service).paused.items()
        if (state := BACKUPS.get(view, key)) is not None and state.is_wanted and state.results == results
    }
    tasks = (task for task in view.tasks_of_service(service.id) if task.is_wanted and task.is_ready)
    return {task.slot: task for task in tasks if task.slot not in paused and _is_connected(view.node(task.node_id))}


def has_majority(view: SwarmView, service: Service) -> bool:
    return 2 * len(ready_members(view, service)) > wanted_replicas(service)


def reason_to_keep(view: SwarmView, task: Task, leaving: Collection[int] = ()) -> str:
    """Return why a task must keep running for its quorum; empty if it may be stopped, or isn't a member.

    A member that runs but isn't ready is kept too: during an election, none is ready. `leaving`: the slots that the
    same plan stops.
    """
    service, node = view.service(task.service_id), view.node(task.node_id)
    if service is None or not has_members(service) or not (size := wanted_replicas(service)):
        return ""
    if node is None or is_down(node) or not task.is_wanted or task.status.state != TaskState.RUNNING:
        return ""
    name = f"member {service.spec.name}.{task.slot}"
    if node.status.state == NodeState.UNKNOWN:
        return f"{name} is kept until node {node_name(node, node.id)} has connected"
    slots = {*range(1, size + 1), *(each.slot for each in view.tasks_of_service(service.id) if each.is_wanted)}
    ready = ready_members(view, service)
    staying = [member for member in ready.values() if member.slot != task.slot and member.slot not in leaving]
    absent = slots - _slots_in_touch(view, staying) - {task.slot}
    # after scaling down, the majority is one of those that remain
    if not absent or 2 * (len(slots) - len(absent) - 1) > len(slots) - (task.slot > size):
        return ""
    others = ", ".join(f"{service.spec.name}.{slot}" for slot in sorted(absent))
    state = "out of reach" if any(member.slot in absent for member in staying) else "not ready"
    return f"{name} is needed for the majority while {others} {'is' if len(absent) == 1 else 'are'} {state}"


def _slots_in_touch(view: SwarmView, members: Collection[Task]) -> set[int]:
    """Return the most members that one of them could lead: itself, and those that no broken path parts from it."""
    broken_pairs = [{start.id, end.id} for start, end, _ in failing_paths(view)]
    most: set[int] = set()
    for leader in members:
        in_touch = {member.slot for member in members if {leader.node_id, member.node_id} not in broken_pairs}
        most = max(most, in_touch, key=len)
    return most


def reason_to_keep_any(view: SwarmView, tasks: Iterable[Task]) -> str:
    """Return why these tasks can't be stopped together."""
    leaving: dict[str, list[int]] = {}
    for task in tasks:
        if reason := reason_to_keep(view, task, leaving.setdefault(task.service_id, [])):
            return reason
        leaving[task.service_id] += [task.slot] if task.is_wanted else []
    return ""


def interrupting(view: SwarmView, tasks: Collection[Task], paused_by: tuple[str, int] | None = None) -> list[Action]:
    """Return what an entry must also write if it stops or pauses these tasks (see `Members`)."""
    actions = []
    for service in filter(None, map(view.service, dict.fromkeys(task.service_id for task in tasks))):
        if has_members(service):
            before = stored_members(view, service)
            paused = {task.slot: paused_by for task in tasks if paused_by and task.service_id == service.id}
            after = replace(before, paused=before.paused | paused, interruptions=before.interruptions + 1)
            actions.append(MEMBERS.put(view, service.id, after))
    return actions


def _is_connected(node: Node | None) -> bool:
    return node is not None and node.status.state == NodeState.READY and not shutdown_stage(node)
