"""What the error or the message of a task is about. Pure."""

from __future__ import annotations

from shoal.model.containers.container import KILLED_BELOW_LIMIT, ExitStatus
from shoal.model.objects import Task, TaskStatus
from shoal.model.page_checks import BadPage
from shoal.model.states import TaskCause, TaskState

UNHEALTHY_TEXT = "dockerexec: unhealthy container"


def has_cause(status: TaskStatus, *causes: TaskCause) -> bool:
    return status.cause in causes


def awaits_port(status: TaskStatus) -> bool:
    """Whether a task counts as starting because it doesn't listen on a port yet."""
    return has_cause(status, TaskCause.NOT_LISTENING, TaskCause.LISTENS_ELSEWHERE)


def bad_page_of(task: Task) -> BadPage | None:
    """Return the page that keeps a task from running. An ended task still has it in its status."""
    return task.status.bad_page if task.status.state == TaskState.STARTING else None


def exit_cause(exit_status: ExitStatus, is_unhealthy: bool) -> str:
    """Return the cause to report for a container that has failed; empty if none fits."""
    if exit_status.was_below_limit:
        return TaskCause.KILLED_BELOW_LIMIT
    if exit_status.oom_killed:
        return TaskCause.OUT_OF_MEMORY
    if is_unhealthy or exit_status.code is None:
        return ""
    return TaskCause.EXIT_CODE


def killed_text(grace_seconds: float) -> str:
    """Return the error of a task that hadn't ended when its grace period did."""
    return (
        f"killed {grace_seconds:g} s after its stop signal, at the end of its grace period; "
        "if it was busy, raise stop_grace_period; if it ignores the signal, set init: true"
    )


def exit_text(exit_status: ExitStatus, is_unhealthy: bool = False) -> str:
    """Return the error message of a task whose container has exited; Docker's where it has one."""
    if exit_status.code is None:
        text = "task: exit code unknown, the container exited while nothing was watching it, as when its host restarts"
    else:
        text = f"task: non-zero exit ({exit_status.code})"
    if is_unhealthy:
        # exiting with code 0 when stopped for being unhealthy still counts as a failure
        text = f"{text}: {UNHEALTHY_TEXT}" if exit_status.code else f"task: {UNHEALTHY_TEXT}"
    if exit_status.was_below_limit:
        return f"{text}: {KILLED_BELOW_LIMIT}"
    return f"{text}: OOM killed" if exit_status.oom_killed else text
