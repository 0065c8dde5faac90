"""Says why a task has failed, which command helps, and which services a fault affects. Pure.

The same exit can need different remedies. A task that was killed at its own limit of 256 MiB gets the advice to allow
512 MiB. If its node ran out of memory instead, a higher limit wouldn't help.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.slots import Slot
from shoal.core.services.kinds import has_clients
from shoal.core.settings.service import SCHEDULE
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.status_causes import has_cause
from shoal.core.view import SwarmView
from shoal.language.texts import ellipsis
from shoal.model.containers.container import Health
from shoal.model.objects import Task, node_name
from shoal.model.states import TaskCause, TaskState
from shoal.model.status.finding import listed
from shoal.model.status.remedies import RemedyStep

MEBIBYTE = 1 << 20
MAX_OUTPUT_CHARACTERS = 300


def last_changed(tasks: Iterable[Task]) -> Task | None:
    return max(tasks, key=lambda task: task.status.applied_at_ns, default=None)


def is_out_of_memory(task: Task) -> bool:
    return has_cause(task.status, TaskCause.OUT_OF_MEMORY, TaskCause.KILLED_BELOW_LIMIT)


def cause_of(view: SwarmView, task: Task) -> str:
    """Return why a task has ended."""
    if not is_out_of_memory(task):
        return task.status.err or ("it exited with 0" if task.status.state == TaskState.COMPLETE else "it was stopped")
    limit_bytes = _reached_limit_bytes(view, task)
    why = f"at its memory limit of {limit_bytes / MEBIBYTE:g} MiB" if limit_bytes else "as its node ran out of memory"
    return f"{task.status.err} {why}"


def failing_output(health: Health | None) -> str:
    """Return what a container's health check prints while it fails."""
    return last_failed_output(health) if health is not None and health.failing_streak else ""


def last_failed_output(health: Health) -> str:
    """Return what the last failed check has printed, even in a start period, where failures don't count."""
    failed = [probe for probe in health.log if probe.exit_code]
    # a check that the end of the container has cut short says nothing
    informative = [probe for probe in failed if probe.exit_code > 0 and probe.output] or failed
    return ellipsis("".join(probe.output for probe in informative[-1:]).rstrip(), MAX_OUTPUT_CHARACTERS)


def _reached_limit_bytes(view: SwarmView, task: Task) -> int:
    """Return the limit at which a task was killed; 0 if it was its node that ran out of memory."""
    resources = view.revision_of(task).spec.task_template.resources
    if has_cause(task.status, TaskCause.KILLED_BELOW_LIMIT):
        return 0
    return resources.limits.memory_bytes if resources and resources.limits else 0


def remedy_for(view: SwarmView, task: Task | None, service_name: str) -> list[RemedyStep]:
    """Return the command that shows why a task has ended, or that gives it more memory."""
    if task is None or task.status.state not in (TaskState.FAILED, TaskState.COMPLETE):
        return [RemedyStep("see", f"shoal service ps --no-trunc {service_name}")]
    see_logs = RemedyStep("see", f"shoal service logs {service_name}")
    if task.status.state == TaskState.COMPLETE and not has_clients(view.revision_of(task).spec):
        return [see_logs, RemedyStep(f"if it is meant to run regularly, give it a schedule ({SCHEDULE.label})")]
    if not is_out_of_memory(task):
        return [see_logs]
    limit_bytes = _reached_limit_bytes(view, task)
    if limit_bytes:
        command = f"shoal service update --limit-memory {2 * limit_bytes // MEBIBYTE}m {service_name}"
        return [RemedyStep("let it use less memory, or double its limit with", command)]
    node = node_name(view.node(task.node_id), task.node_id)
    return [
        RemedyStep(f"another service may be the cause: see who has used the memory of node {node} in", "shoal status")
    ]


def down_node_of(view: SwarmView, slot: Slot) -> str:
    """Return the id of a node that is down and has a slot's task or its data; empty if there is none."""
    # the task before the latest may be the one that was left on the node
    unfinished = (task for task in slot.tasks[-2:] if not task.status.state.is_terminal)
    node_ids = (task.node_id or task.awaited_node_id for task in unfinished)
    return next((node_id for node_id in node_ids if is_down(view.node(node_id))), "")


def services_of(view: SwarmView, tasks: Iterable[Task]) -> tuple[str, ...]:
    """Return the sorted names of the services of those tasks that haven't ended."""
    services = (view.service(task.service_id) for task in tasks if not task.status.state.is_terminal)
    return tuple(sorted({service.spec.name for service in services if service is not None}))


def affecting(service_names: tuple[str, ...]) -> str:
    return f"; this affects {listed(service_names)}" if service_names else ""
