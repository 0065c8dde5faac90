"""Recognizes planned work, during which a short interruption is no reason to alarm anybody. Pure.

A database has no running task while its volume moves, just as after a crash. The finding is the same, but during the
move its notification waits for `Waits.planned_ns`.
"""

from __future__ import annotations

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.orchestrate.slots import has_no_place
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.tasks.waits import (
    FOR_DEPENDENCY,
    needs_person,
    wait_of,
)
from shoal.core.view import SwarmView
from shoal.model.backups import BACKUPS
from shoal.model.objects import Task
from shoal.model.states import Availability, TaskState
from shoal.model.status.waits import WaitKind
from shoal.model.volumes.moves import MOVES


def is_unplaceable(task: Task) -> bool:
    """Whether no node or address suits a task, as opposed to its waiting for something that is under way."""
    wait = wait_of(task)
    return has_no_place(task) and (wait is None or needs_person(wait))


def awaits_service(task: Task) -> bool:
    """Whether a task waits for a dependency that exists."""
    return wait_of(task, *FOR_DEPENDENCY) is not None


def fails_health_check(task: Task) -> bool:
    """Whether Docker would have killed a task that is still starting."""
    return wait_of(task, WaitKind.HEALTH) is not None


def is_on_its_way(task: Task) -> bool:
    """Whether a task is being started, and nothing has gone wrong so far."""
    is_starting = task.is_wanted and task.status.state < TaskState.RUNNING
    return is_starting and not task.failures_before and not is_unplaceable(task) and not fails_health_check(task)


def is_maintained(view: SwarmView) -> bool:
    """Whether a host that has tasks was shut down on purpose, or data is being moved, restored or backed up."""
    return (
        any(shutdown_stage(node) for node in view.nodes() if node.spec.availability != Availability.DRAIN)
        or any(not move.has_ended for move in MOVES.all(view).values())
        or any(state.is_wanted for state in BACKUPS.all(view).values())
    )


def has_planned_work(view: SwarmView) -> bool:
    """Whether any service may be interrupted on purpose. Nobody knows which others need it to answer requests."""
    if is_maintained(view):
        return True
    for service in view.services():
        if is_meant_to_end(service):
            continue
        tasks = view.tasks_of_service(service.id)
        is_starting = any(map(is_on_its_way, tasks))
        if is_starting and not any(task.is_wanted and task.status.state == TaskState.RUNNING for task in tasks):
            return True
    return False
