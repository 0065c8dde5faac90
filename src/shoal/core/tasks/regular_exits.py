"""Recognises a service that does some work, exits with 0 and is restarted, as Swarm users run regular chores.

An exit with 0 alone proves nothing, since a server that prints its usage does the same. So a rollout stores how the
release before it has ended, and judges new tasks by that.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.services.defaults import restart_policy, update_config
from shoal.core.services.kinds import has_clients
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

# how much the length of runs may vary
RUN_VARIATION = 2


def usual_run_ns(service: Service, tasks: Collection[Task], now_ns: int) -> int:
    """Return the shortest run after which some tasks have exited with 0, or 0 if they don't do that regularly."""
    runs_ns = [_run_ns(task, now_ns) for task in tasks if _has_exited_cleanly(task)]
    if not runs_ns or any(task.status.listening_ports for task in tasks):
        return 0
    # a worker that has exited once has since run for much longer
    limit_ns = RUN_VARIATION * max(runs_ns) + _monitor_ns(service)
    return 0 if any(_run_ns(task, now_ns) > limit_ns for task in tasks) else max(min(runs_ns), 1)


def has_ended_as_usual(task: Task, service: Service) -> bool:
    """Whether a task has exited with 0 like those of the release before it."""
    usual_ns = service.rollout.usual_run_ns if service.rollout is not None else 0
    if not usual_ns or not _has_exited_cleanly(task) or has_clients(service.spec):
        return False
    policy, monitor_ns = restart_policy(service.spec.task_template), _monitor_ns(service)
    # A chore may find nothing to do. A worker that renews itself now and then, and so runs most of the time, may not.
    may_end_at_once = usual_ns <= max(policy.delay_ns, RUN_VARIATION * monitor_ns)
    return policy.condition == "any" and (may_end_at_once or _run_ns(task, 0) >= monitor_ns)


def _has_exited_cleanly(task: Task) -> bool:
    return task.status.state == TaskState.COMPLETE and not task.status.interrupted and not task.has_finished


def _run_ns(task: Task, now_ns: int) -> int:
    until_ns = task.status.applied_at_ns if task.status.state.is_terminal else now_ns
    return until_ns - task.running_since_ns if task.running_since_ns else 0


def _monitor_ns(service: Service) -> int:
    return update_config(service.spec, rollback=False).monitor
