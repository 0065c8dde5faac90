"""What those who wait for a move or a drain are told.

A move is done once the data has arrived, but its user waits for the service to run again. If the database then crashes
on its new node, the command must say so, rather than succeed or wait for ever.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.moves.placement import carried_data, may_move
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.slots import age_key, has_ended_by_itself, has_run
from shoal.core.placement.filters import takes_tasks
from shoal.core.services.constraint import may_run_on
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import (
    FOR_DAMAGED_DATA,
    FOR_MISSING_DATA,
    wait_of,
)
from shoal.core.view import SwarmView
from shoal.model.objects import Node, Task, node_name
from shoal.model.states import TaskState
from shoal.model.volumes.moves import MOVES, Move

MAX_EARLY_FAILURES = 5


def awaited_start(view: SwarmView, move: Move) -> str:
    """Return the name of a slot that a move has stopped and that doesn't run again yet, or nothing."""
    return next((name for name, _ in _unstarted(view, move)), "")


def restart_error(view: SwarmView, move: Move) -> str:
    """Return why a slot doesn't run after a move, if that is no matter of waiting."""
    if not move.has_ended:
        return ""
    for name, tasks in _unstarted(view, move):
        for task in tasks:
            # the scheduler may not have seen yet what this move has brought
            wait = wait_of(task, *FOR_MISSING_DATA, *FOR_DAMAGED_DATA)
            lacks_more = wait is not None and wait.subject not in move.volumes
            has_failed = has_ended_by_itself(task) and not _may_be_early(view, move, task)
            has_lost_node = task.is_wanted and is_down(view.node(task.awaited_node_id or task.node_id))
            if lacks_more or has_failed or has_lost_node:
                return f"{name} doesn't run: {task.status.err or 'its node is down'}"
    return ""


def _may_be_early(view: SwarmView, move: Move, task: Task) -> bool:
    """Whether a task may only have failed because its database, which a move has stopped too, wasn't back yet."""
    needed = {dependency.service for dependency in DEPENDS_ON.of(view.revision_of(task).spec.labels)}
    # a drain begins its next move while the tasks of the last one are starting
    of_drain = (other for other in MOVES.all(view).values() if other.is_for_drain and other.source_id == move.source_id)
    stopped = {name for other in (move, *of_drain) for name, _ in other.slots}
    return task.failures_before < MAX_EARLY_FAILURES and not needed.isdisjoint(stopped)


def _unstarted(view: SwarmView, move: Move) -> Iterator[tuple[str, list[Task]]]:
    """Yield the slots that should run and haven't since the move stopped them, with their tasks since."""
    for name, slot in move.slots:
        service = view.service_named(name)
        service_id = service.id if service is not None else ""
        since = []
        for task in sorted(view.tasks_of_service(service_id), key=age_key):
            is_recent = task.is_wanted or task.meta.created_at_ns >= move.started_at_ns
            if task.slot == slot and task.job_iteration is None and is_recent:
                since.append(task)
        wanted = [task for task in since if task.is_wanted]
        if wanted and not any(map(has_run, wanted)):
            yield f"{name}.{slot}", since


def tasks_left(view: SwarmView, node: Node) -> list[str]:
    """Return the names of the tasks that keep a drained node from being empty."""
    tasks = (task for task in view.tasks_of_node(node.id) if may_be_running(task) and task.container is None)
    return sorted(f"{view.revision_of(task).spec.name}.{task.slot or node_name(node, node.id)}" for task in tasks)


def tasks_waiting(view: SwarmView, node: Node) -> list[str]:
    """Return the names of the slots that don't run until a node is active again."""
    names = set()
    for service in view.services():
        for task in view.tasks_of_service(service.id):
            if task.awaited_node_id == node.id and task.desired_state < TaskState.SHUTDOWN:
                names.add(f"{view.revision_of(task).spec.name}.{task.slot}")
    return sorted(names)


def data_left(view: SwarmView, node: Node) -> list[str]:
    """Return the data for which tasks wait on a drained node, although a person could move it to another."""
    names: set[str] = set()
    meant_to_stay: set[str] = set()
    for service in view.services():
        for task in view.tasks_of_service(service.id):
            is_stopped = task.is_wanted and task.awaited_node_id == node.id
            if not is_stopped or has_members(service):
                continue
            has_target = any(takes_tasks(other) and may_run_on(service.spec, other) for other in view.nodes())
            if has_target and may_move(view, service, task.slot):
                names.update(carried_data(service, task.slot))
            else:
                meant_to_stay.update(carried_data(service, task.slot))
    return sorted(names - meant_to_stay)
