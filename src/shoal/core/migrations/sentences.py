"""Stores the facts that Shoal 0.6 and earlier have put only into sentences.

The wording here is a frozen copy: never change it along with a message.
"""

from __future__ import annotations

from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.backups import BACKUPS
from shoal.model.base import replace
from shoal.model.objects import TaskStatus
from shoal.model.states import NodeCause, TaskCause, TaskState

_NODE_CAUSES = {
    "the host is shutting down: handing its tasks over": NodeCause.HANDING_OVER,
    "the host is shutting down: stopping its containers": NodeCause.DRAINING,
    "the host has shut down": NodeCause.STOPPED,
    "the node is leaving the swarm": NodeCause.LEFT,
    'Node moved to "unknown" state due to leadership change in cluster': NodeCause.LEADER_CHANGED,
}
_BEGINNINGS_OF_WAITS = ("waits ", "keeps failing its health check", "has lost its data")


def task_facts(view: SwarmView) -> list[Action]:
    """A task that waits loses its sentence, so that the scheduler writes it again, together with the wait."""
    actions: list[Action] = []
    for service in view.services():
        for task in view.tasks_of_service(service.id):
            status = replace(task.status, cause=task.status.cause or _task_cause(task.status))
            is_pending = task.is_wanted and status.state == TaskState.PENDING
            if is_pending and status.wait is None and status.err.startswith(_BEGINNINGS_OF_WAITS):
                status = replace(status, err="")
            if status != task.status:
                actions.append(Replace(object=replace(task, status=status), expected_version=task.meta.version))
    return actions


def _task_cause(status: TaskStatus) -> str:
    if status.err.endswith("below its own limit: OOM killed"):
        return TaskCause.KILLED_BELOW_LIMIT
    if status.err.endswith("OOM killed"):
        return TaskCause.OUT_OF_MEMORY
    if "bind source path does not exist" in status.err:
        return TaskCause.MISSING_BIND_SOURCE
    if status.container is not None and status.err == f"task: non-zero exit ({status.container.exit_code})":
        return TaskCause.EXIT_CODE
    if status.message.startswith("accepts no connections on port"):
        return TaskCause.NOT_LISTENING
    return ""


def node_causes(view: SwarmView) -> list[Action]:
    actions: list[Action] = []
    for node in view.nodes():
        if not node.status.cause and (cause := _NODE_CAUSES.get(node.status.message)):
            changed = replace(node, status=replace(node.status, cause=cause))
            actions.append(Replace(object=changed, expected_version=node.meta.version))
    return actions


def empty_starts(view: SwarmView) -> list[Action]:
    return [
        BACKUPS.put(view, key, replace(state, has_started_empty=True))
        for key, state in BACKUPS.all(view).items()
        if not state.has_started_empty and state.loss.startswith("started without the data of")
    ]
