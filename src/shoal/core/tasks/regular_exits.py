"""Recognises a service that does some work, exits with 0 and is restarted, as Swarm users run regular chores.

An exit with 0 alone proves nothing, since a server that prints its usage does the same. So a rollout stores how the
tasks before it have run, and judges new tasks by that. Their exit codes don't matter: a failing chore needs its fix.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.services.defaults import restart_policy, update_config
from shoal.core.services.kinds import has_clients
from shoal.model.objects import Service, Task
from shoal.model.rollouts import EarlierRuns
from shoal.model.states import TaskState

# how much the length of runs may vary
RUN_VARIATION = 2


def observe_runs(service: Service, tasks: Collection[Task], known_longest_ns: int, now_ns: int) -> EarlierRuns:
    """Describe the runs of some tasks. `known_longest_ns`: of those that may have left the history."""
    longest_ns = max([known_longest_ns, *(_run_ns(task, now_ns) for task in tasks)])
    ended_ns = [_run_ns(task, now_ns) for task in tasks if _has_ended_by_itself(task)]
    if not ended_ns or any(task.status.listening_ports for task in tasks):
        return EarlierRuns(longest_ns=longest_ns)
    # a worker that has exited once has since run for much longer
    limit_ns = RUN_VARIATION * max(ended_ns) + _monitor_ns(service)
    return EarlierRuns(longest_ns=longest_ns, end_regularly=longest_ns <= limit_ns)


def has_ended_as_usual(task: Task, service: Service) -> bool:
    """Whether a task has exited with 0, and so has done no worse than those before it."""
    if service.rollout is None or not service.rollout.earlier_runs.end_regularly or has_clients(service.spec):
        return False
    if task.status.state != TaskState.COMPLETE or not _has_ended_by_itself(task):
        return False
    policy, monitor_ns = restart_policy(service.spec.task_template), _monitor_ns(service)
    # A chore may find nothing to do. A worker that renews itself now and then, and so runs most of the time, may not.
    may_end_at_once = service.rollout.earlier_runs.longest_ns <= max(policy.delay_ns, RUN_VARIATION * monitor_ns)
    return policy.condition == "any" and (may_end_at_once or _run_ns(task, 0) >= monitor_ns)


def _has_ended_by_itself(task: Task) -> bool:
    is_own_end = task.status.state in (TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED)
    return is_own_end and not task.status.interrupted


def _run_ns(task: Task, now_ns: int) -> int:
    until_ns = task.status.applied_at_ns if task.status.state.is_terminal else now_ns
    return until_ns - task.running_since_ns if task.running_since_ns else 0


def _monitor_ns(service: Service) -> int:
    return update_config(service.spec, rollback=False).monitor
