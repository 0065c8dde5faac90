"""The next run of a scheduled service, and the earlier ones that its tasks still show. Pure."""

from __future__ import annotations

import datetime as dt
import zoneinfo
from collections import defaultdict
from contextlib import suppress

from shoal.core.services.cron import cron_settings, due_runs
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.texts import span_text
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

RUNNING, SUCCEEDED, FAILED = "running", "succeeded", "failed"


class Run(Struct):
    """`task_id`: the task that has decided its outcome. `changed_ns`: when it ended, unless it is running."""

    outcome: str
    began_ns: int
    changed_ns: int
    task_id: str


def runs_of(view: SwarmView, service: Service) -> list[Run]:
    """Return the newest first."""
    by_run: defaultdict[tuple[int | None, int], list[Task]] = defaultdict(list)
    for task in sorted(view.tasks_of_service(service.id), key=lambda each: each.meta.created_version):
        by_run[task.job_iteration, task.spec_version].append(task)
    return [_run(tasks) for tasks in reversed(by_run.values())]


def _run(tasks: list[Task]) -> Run:
    last_attempts = {each.slot or each.node_id: each for each in tasks}.values()
    task = min(last_attempts, key=lambda each: (RUNNING, FAILED, SUCCEEDED).index(_outcome(each)))
    changed_ns = max(each.status.applied_at_ns for each in tasks)
    return Run(outcome=_outcome(task), began_ns=tasks[0].meta.created_at_ns, changed_ns=changed_ns, task_id=task.id)


def _outcome(task: Task) -> str:
    if task.status.state == TaskState.COMPLETE:
        return SUCCEEDED
    return RUNNING if task.is_wanted and not task.status.state.is_terminal else FAILED


def next_run_time(service: Service, now_ns: int) -> dt.datetime | None:
    """Return it in the schedule's time zone."""
    # only another version may be able to read the schedule
    with suppress(InvalidArgument):
        settings = cron_settings(service.spec.labels)
        if settings and (next_ns := due_runs(settings, service.last_due_ns or now_ns, now_ns).next_ns):
            return dt.datetime.fromtimestamp(next_ns // SECOND_NS, zoneinfo.ZoneInfo(settings.time_zone))
    return None


def runs_text(view: SwarmView, service: Service, now_ns: int) -> str:
    """Return `next run Mon 4 Jan 08:00 UTC; the last one succeeded after 12 s`."""
    time, last = next_run_time(service, now_ns), next(iter(runs_of(view, service)), None)
    text = f"next run {time:%a} {time.day} {time:%b %H:%M %Z}" if time is not None else "no run is scheduled"
    if last is None:
        return text
    if last.outcome == RUNNING:
        return f"{text}; one is in progress"
    return f"{text}; the last one {last.outcome} after {span_text(last.changed_ns - last.began_ns)}"
