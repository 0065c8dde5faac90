"""What those who wait for a move or a drain are told."""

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
    for name, tasks in _unstarted(view, move) if move.has_ended else ():
        for task in tasks:
            # the scheduler may not have seen yet what this move has brought
            wait = wait_of(task, *FOR_MISSING_DATA, *FOR_DAMAGED_DATA)
            lacks_more = wait is not None and wait.subject not in move.volumes
            if (
                lacks_more
                or (has_ended_by_itself(task) and not _may_be_early(view, move, task))
                or (task.is_wanted and is_down(view.node(task.awaited_node_id or task.node_id)))
            ):
                return f"{name} doesn't run: {task.status.err or 'its node is down'}"
    return ""


def _may_be_early(view: SwarmView, move: Move, task: Task) -> bool:
    """Whether a task may only have failed because its database, which a move has stopped too, wasn't back yet."""
    needed = {each.service for each in DEPENDS_ON.of(view.revision_of(task).spec.labels)}
    # a drain begins its next move while the tasks of the last one are starting
    of_drain = (each for each in MOVES.all(view).values() if each.is_for_drain and each.source_id == move.source_id)
    stopped = {name for each in (move, *of_drain) for name, _ in each.slots}
    return task.failures_before < MAX_EARLY_FAILURES and not needed.isdisjoint(stopped)


def _unstarted(view: SwarmView, move: Move) -> Iterator[tuple[str, list[Task]]]:
    """Yield the slots that should run and haven't since the move stopped them, with their tasks since."""
    for name, slot in move.slots:
        service = view.service_named(name)
        tasks = sorted((each for each in view.tasks_of_service(service.id if service else "")), key=age_key)
        tasks = [task for task in tasks if task.slot == slot and task.job_iteration is None]
        since = [task for task in tasks if task.is_wanted or task.meta.created_at_ns >= move.started_at_ns]
        if any(task.is_wanted for task in since) and not any(task.is_wanted and has_run(task) for task in since):
            yield f"{name}.{slot}", since


def tasks_left(view: SwarmView, node: Node) -> list[str]:
    """Return the names of the tasks that keep a drained node from being empty."""
    tasks = (task for task in view.tasks_of_node(node.id) if may_be_running(task) and task.container is None)
    return sorted(f"{view.revision_of(task).spec.name}.{task.slot or node_name(node, node.id)}" for task in tasks)


def tasks_waiting(view: SwarmView, node: Node) -> list[str]:
    """Return the names of the slots that don't run until a node is active again."""
    tasks = (task for service in view.services() for task in view.tasks_of_service(service.id))
    waiting = (task for task in tasks if task.awaited_node_id == node.id and task.desired_state < TaskState.SHUTDOWN)
    return sorted({f"{view.revision_of(task).spec.name}.{task.slot}" for task in waiting})


def data_left(view: SwarmView, node: Node) -> list[str]:
    """Return the data for which tasks wait on a drained node, although a person could move it to another."""
    names: set[str] = set()
    meant_to_stay: set[str] = set()
    for service in (each for each in view.services() if not has_members(each)):
        for task in view.tasks_of_service(service.id):
            is_stopped = task.is_wanted and task.awaited_node_id == node.id
            targets = (each for each in view.nodes() if takes_tasks(each) and may_run_on(service.spec, each))
            if is_stopped:
                can_move = may_move(view, service, task.slot) and any(targets)
                (names if can_move else meant_to_stay).update(carried_data(service, task.slot))
    return sorted(names - meant_to_stay)
