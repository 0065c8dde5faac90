"""Tasks on nodes that are down.

Such a task may still be running, and keeps its place if its node returns in time, so the store leaves it wanted. For
everything that lists or counts tasks, it is as good as stopped. `core/dispatch/traffic.py` decides about its traffic.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Task
from shoal.model.states import NodeState, TaskState


def is_down(node: Node | None) -> bool:
    """Whether a node is known to be down."""
    return node is not None and node.status.state == NodeState.DOWN


def as_reachable(task: Task, node: Node | None) -> Task:
    """Return a task as the rest of the swarm must see it: while its node is down, it is not wanted."""
    if is_down(node) and task.is_wanted and not task.status.state.is_terminal:
        return replace(task, desired_state=TaskState.SHUTDOWN)
    return task


def all_as_reachable(tasks: Iterable[Task], view: SwarmView) -> list[Task]:
    """Return `as_reachable` for each task."""
    return [as_reachable(task, view.node(task.node_id)) for task in tasks]
