"""A binding is provisional until its task has used the data, and lapses if that task never does.

For example, the first task of a database is sent to node A, where its image can't be pulled. It has written nothing, so
the next task may go to any node. Had its container started, the slot would stay on A.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum

from shoal.core.orchestrate.slots import age_key, has_run
from shoal.core.services.data_sources import is_volume_name
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Task
from shoal.model.states import TaskState
from shoal.model.volumes.records import Binding


class Use(IntEnum):
    """How far a task has got with its data."""

    NONE = 0
    POSSIBLE = 1
    STARTED = 2
    RAN = 3


def may_have(node: Node, source: str) -> bool:
    """Whether a source may be on a node: not if the volume was removed, or turned out to be on a server."""
    return node.volumes is None or not is_volume_name(source) or source in node.volumes


def use_by(view: SwarmView, task: Task, source: str) -> Use:
    """Return how far a task has used a source. A stand-in's use stays open while the earlier task may return."""
    state, container, node = task.status.state, task.status.container, view.node(task.node_id)
    # a node lists a task's volumes before it reports the task as prepared
    if not task.node_id or (node is not None and state >= TaskState.READY and not may_have(node, source)):
        return Use.NONE
    if task.stands_in_for and not task.has_taken_over:
        if task.desired_state == TaskState.REMOVE:
            return Use.NONE
        wanted = (other for other in view.tasks_of_service(task.service_id) if other.is_wanted)
        if any(other.slot == task.slot and age_key(other) < age_key(task) for other in wanted):
            return Use.POSSIBLE
    if has_run(task):
        return Use.RAN
    if container is not None and (container.pid or container.exit_code):
        return Use.STARTED
    # nobody knows what an orphaned task did on its lost node
    if state.is_terminal and state != TaskState.ORPHANED:
        return Use.NONE
    return Use.POSSIBLE


def remaining_bindings(view: SwarmView, bindings: Iterable[Binding]) -> list[Binding]:
    """Return what remains of a slot's bindings, the one in force last: the newest firm one, or else the oldest."""
    firm: dict[str, Binding] = {}
    provisional: list[Binding] = []
    for binding in sorted(bindings, key=lambda binding: binding.rank):
        use = Use.RAN
        if binding.is_provisional:
            task = view.task(binding.task_id)
            use = use_by(view, task, binding.source) if task is not None else Use.NONE
        # only a task that has run takes a slot away from an earlier copy
        needed_use = Use.RAN if firm else Use.STARTED
        if use >= needed_use:
            # one binding for each node, and the newest at the end
            firm.pop(binding.node_id, None)
            firm[binding.node_id] = replace(binding, task_id="")
            provisional = []
        elif use != Use.NONE:
            provisional.insert(0, binding)
    return [*provisional, *firm.values()]
