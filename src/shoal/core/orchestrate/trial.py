"""Judges a task: what it says about its release."""

from __future__ import annotations

from shoal.core.orchestrate.slots import has_ended_by_itself
from shoal.core.services.defaults import is_job, restart_policy
from shoal.core.services.kinds import kind_of
from shoal.core.tasks.regular_exits import has_ended_as_usual
from shoal.model.objects import Node, Service, Task
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.states import NodeState, TaskState, Verdict


def judge(task: Task, service: Service, node: Node | None, monitor_ns: int, now_ns: int) -> Verdict:
    """Return the verdict on a task, from its exit, its health, its readiness and the silence of its node.

    A task that ended after the monitoring period neither fails nor passes: its report may only have been late.
    """
    if has_done_its_work(task, service):
        return Verdict.PASSED
    has_lasted = has_worked_for(task, monitor_ns, now_ns)
    if has_ended_by_itself(task) and not has_lasted:
        return Verdict.FAILED
    node_state = NodeState.DOWN if node is None else node.status.state
    if not task.is_ready or task.status.is_provisional or node_state == NodeState.DOWN:
        return Verdict.PENDING
    # until its node has reported to a new leader, the task may have crashed unseen
    return Verdict.PASSED if has_lasted and node_state != NodeState.UNKNOWN else Verdict.MONITORED


def has_worked_for(task: Task, duration_ns: int, now_ns: int) -> bool:
    """Whether a task has been ready for so long without a break, up to now or to its end."""
    until_ns = task.status.applied_at_ns - 1 if task.status.state.is_terminal else now_ns
    is_in_doubt = task.status.unready_because or task.status.is_provisional
    return not is_in_doubt and 0 < task.ready_since_ns <= until_ns - duration_ns


def has_succeeded(task: Task, service: Service) -> bool:
    """Whether a task has exited with 0, and so has done its work. That of a server never has."""
    if task.status.state != TaskState.COMPLETE or kind_of(service) == ServiceKind.SERVER:
        return False
    spec = service.spec
    return task.has_finished or is_job(spec) or restart_policy(spec.task_template).condition != "any"


def has_done_its_work(task: Task, service: Service) -> bool:
    """Whether a task's end speaks for its release in an update."""
    return has_succeeded(task, service) or has_ended_as_usual(task, service)


def has_failed(task: Task, service: Service) -> bool:
    """Whether a task ended through its own fault, and not because it was done, was stopped or lost its node."""
    return has_ended_by_itself(task) and not has_succeeded(task, service)


def has_started(task: Task) -> bool:
    """Whether a task's process has been started, or is about to be, so that it may have changed its data."""
    state = task.status.state
    is_starting = task.desired_state == TaskState.RUNNING and state in (TaskState.READY, TaskState.STARTING)
    return is_starting or bool(task.running_since_ns) or state in (TaskState.COMPLETE, TaskState.FAILED)
