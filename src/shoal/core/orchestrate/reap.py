"""Decides which tasks to delete: history beyond the limit, and removed tasks that have stopped."""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.orchestrate.phase import IN_DOUBT, is_halted, is_under_way, stored_rollout
from shoal.core.orchestrate.slots import RevisionOf, age_key, counted_failures, has_ended_by_itself
from shoal.core.services.defaults import TASK_HISTORY_LIMIT, restart_policy
from shoal.core.settings.service import HISTORY
from shoal.model.actions import Remove
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState


def plan_reaping(
    service: Service | None, tasks: Collection[Task], limit: int, revision_of: RevisionOf
) -> tuple[Remove, ...]:
    """Return the removals for the tasks of one service.

    Args:
        service: None if it was removed; then every task that can't run any more is deleted.
        tasks: tasks of the service.
        limit: how many tasks to keep per slot (or node of a global service); negative keeps all. Scheduled services may
        have a limit of their own.
        revision_of: returns a task's revision. A limit on restarts keeps the failed tasks that count towards it.
    """
    doomed: list[Task] = []
    places: dict[str, list[Task]] = {}
    # few slots of a large service have anything to delete
    slots = {task.slot for task in tasks if service is None or (not task.is_wanted and _is_over(task))}
    for task in (task for task in tasks if task.slot in slots):
        if task.desired_state == TaskState.REMOVE or service is None:
            if _is_over(task):
                doomed.append(task)
        else:
            places.setdefault(_place(service, task), []).append(task)
    runs = HISTORY.of(service.spec.labels) if service is not None and service.job_status is None else None
    # each run of a scheduled service that isn't a job creates new tasks, one per slot
    limit = limit if runs is None else runs + 1
    if limit >= 0 and service is not None and (is_under_way(service) or is_halted(service)):
        # people find out from the tasks what has failed and what ran before
        limit = max(limit, TASK_HISTORY_LIMIT)
    if limit >= 0:
        for members in places.values():
            if len(members) <= max(limit, 1):
                continue
            members.sort(key=age_key)
            policy = restart_policy(revision_of(members[-1]).spec.task_template)
            counted = counted_failures(members, members[-1], policy) if policy.max_attempts else []
            needed_ids = {task.id for task in (*counted, *_cause_of_restart(members), *_completions(members))}
            needed_ids |= _keeping_stable_revision(service, members)
            surplus = len(members) - max(limit, 1)
            for task in members[:-1]:
                if surplus <= 0:
                    break
                if _is_over(task) and not task.is_wanted and task.id not in needed_ids:
                    doomed.append(task)
                    surplus -= 1
    return tuple(Remove(kind="task", id=task.id) for task in doomed)


def _keeping_stable_revision(service: Service | None, history: list[Task]) -> set[str]:
    """Return the id of a task that keeps the revision in the store which slots get during an update."""
    rollout = stored_rollout(service) if service is not None else None
    if rollout is None or rollout.phase not in IN_DOUBT or (history[0].slot or history[0].node_id) in rollout.committed:
        return set()
    return set([task.id for task in history if task.spec_version == rollout.stable_version][-1:])


def _cause_of_restart(history: list[Task]) -> list[Task]:
    """Return the task whose end has led to a slot's present one. The delay and the report of crashes depend on it."""
    if not any(task.is_wanted and task.failures_before for task in history):
        return []
    return [task for task in history if not task.is_wanted and has_ended_by_itself(task)][-1:]


def _completions(history: list[Task]) -> list[Task]:
    """Return the task that has completed a job's latest run in a slot. Its stand-in may be younger."""
    run = history[-1].job_iteration
    done = (task for task in history if task.job_iteration == run and task.status.state == TaskState.COMPLETE)
    return list(done)[-1:] if run is not None else []


def _place(service: Service, task: Task) -> str:
    """Return the key for a task's history. The slots of a job start at 0, which elsewhere means "by node"."""
    return str(task.slot) if task.slot or service.spec.mode.replicated_job is not None else task.node_id


def _is_over(task: Task) -> bool:
    """Whether a task can be deleted: it has ended, or was never assigned to a node."""
    return task.status.state.is_terminal or task.status.state < TaskState.ASSIGNED
