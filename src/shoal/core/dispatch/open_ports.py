"""Gives traffic to tasks that still wait for one of their ports, if no other task could take it. Pure.

Suppose that a release closes port 443, which stays published. Its task remains `starting`, so the update can't take it
for a good one. Once the old task is gone, withholding port 80 as well would only take the site down.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.dispatch.ingress import is_serving
from shoal.core.tasks.listening import is_partly_open
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Task
from shoal.model.states import TaskState


def with_last_resorts(view: SwarmView, tasks: Iterable[Task]) -> list[Task]:
    """Return some tasks of a service. If none serves, those that are partly open look as if they ran."""
    tasks = list(tasks)
    if any(map(is_serving, tasks)):
        return tasks
    return [_as_running(task) if _may_serve(view, task) else task for task in tasks]


def with_last_resorts_by_node(view: SwarmView, tasks: Iterable[Task]) -> list[Task]:
    """Like `with_last_resorts`, for ports that only the tasks of the visitor's node answer."""
    by_node: dict[str, list[Task]] = {}
    for task in tasks:
        by_node.setdefault(task.node_id, []).append(task)
    return [task for own in by_node.values() for task in with_last_resorts(view, own)]


def _may_serve(view: SwarmView, task: Task) -> bool:
    return bool(task.awaited_ports) and task.is_wanted and is_partly_open(task, view.revision_of(task).spec)


def _as_running(task: Task) -> Task:
    return replace(task, status=replace(task.status, state=TaskState.RUNNING))
