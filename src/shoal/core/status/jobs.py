"""Finds jobs that have failed or are overdue. Pure.

The next run removes the tasks of the last, so a bad outcome is kept in a record until a run succeeds.

For example, a nightly job fails on Monday. While Tuesday's run is under way no failed task is left, yet the finding
stays. It ends when Tuesday's run has completed.
"""

from __future__ import annotations

from shoal.core.orchestrate.slots import Slot, group, has_no_place, is_dirty, should_restart
from shoal.core.orchestrate.trial import has_failed
from shoal.core.services.defaults import is_job, restart_policy
from shoal.core.settings.service import CRON_ENABLE, SCHEDULE
from shoal.core.status.failed_tasks import cause_of, down_node_of, last_changed, remedy_for
from shoal.core.status.notifications.waits import Waits
from shoal.core.status.planned import awaits_service, is_maintained
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import wait_of
from shoal.core.view import SwarmView
from shoal.lib.units import format_time
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.findings import causes
from shoal.model.objects import Service, Task
from shoal.model.records import RecordKind
from shoal.model.states import Availability, TaskState
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import RemedyStep
from shoal.model.status.waits import WaitKind

# a run that is retried without limit has failed after so many attempts
MAX_ATTEMPTS = 3


class BadRun(Struct):
    """`is_certain`: it is a failure at once. Otherwise a run may yet succeed in time."""

    text: str
    # 0: since its record was written. Due times are those of the wall clock, which the swarm's may be ahead of.
    since_ns: int = 0
    is_certain: bool = False
    task_id: str = ""


# by service id
BAD_RUNS = RecordKind("bad-run", BadRun)


def is_batch(service: Service) -> bool:
    """Whether a service's tasks are meant to end: it is a job, or runs on a schedule and isn't always restarted."""
    spec = service.spec
    is_scheduled = CRON_ENABLE.of(spec.labels) or SCHEDULE.is_set(spec.labels)
    return is_job(spec) or (is_scheduled and restart_policy(spec.task_template).condition != "any")


def job_finding(view: SwarmView, service: Service, waits: Waits, now_ns: int) -> Finding | None:
    """Report a job. One that may yet succeed is a risk at first, and a failure when its time is up."""
    slots = _current_run(view, service)
    bad = _bad_run(view, service, slots) or _blocked(slots)
    name = service.spec.name
    if bad is None:
        return None
    task = next((task for task in view.tasks_of_service(service.id) if task.id == bad.task_id), None)
    allowed_ns = waits.planned_ns if is_maintained(view) else waits.overdue_ns
    lost_on = next(filter(None, (down_node_of(view, slot) for slot in slots)), "")
    advice = remedy_for(view, task, name)
    if any(wait_of(slot.latest, WaitKind.WRITER_NODE) for slot in slots):
        allowing = f"shoal service update --shared-data {name}"
        advice = [RemedyStep("let that node take tasks"), RemedyStep("or, if any host may write there:", allowing)]
    return causes.FAILED_JOB.about(
        service,
        bad.since_ns,
        why=bad.text,
        advice=advice,
        is_risk=not bad.is_certain and now_ns - bad.since_ns < allowed_ns,
        down_node_id="" if bad.is_certain else lost_on,
        task_id=bad.task_id,
    )


def plan_outcome(view: SwarmView, service_id: str) -> tuple[Action, ...]:
    """Return the action that brings a job's record in line with its current run."""
    service = view.service(service_id)
    if service is None or not is_batch(service):
        return _store(view, service_id, None)
    return _store(view, service_id, _bad_run(view, service, _current_run(view, service)))


def plan_due_time(view: SwarmView, service: Service, due_ns: int, is_run: bool) -> tuple[Action, ...]:
    """Like `plan_outcome`, for the entry that begins a scheduled run or, without `is_run`, skips it."""
    if not is_batch(service):
        return ()
    slots = _current_run(view, service)
    bad = _bad_run(view, service, slots)
    unfinished = [slot for slot in slots if not _is_done(slot)]
    if bad is None and unfinished:
        task = last_changed(task for slot in unfinished for task in slot.tasks if task.status.err)
        cause = f": {cause_of(view, task)}" if task is not None else ""
        text = f"is overdue: a run had not succeeded when the next was due{cause}"
        bad = BadRun(text=text)
    elif bad is None and not is_run:
        text = f"has missed its run of {format_time(due_ns)}: the swarm had no leader, or refused it"
        bad = BadRun(text=text, is_certain=True)
    return _store(view, service.id, bad)


def _store(view: SwarmView, service_id: str, bad: BadRun | None) -> tuple[Action, ...]:
    """Return the action that writes or removes the record, unless it is up to date."""
    if bad == BAD_RUNS.get(view, service_id):
        return ()
    if bad is None:
        return (BAD_RUNS.remove(view, service_id),)
    return (BAD_RUNS.put(view, service_id, bad),)


def _current_run(view: SwarmView, service: Service) -> list[Slot]:
    """Return the slots of the latest run. A global job isn't expected on nodes that are down or drained."""
    status, mode = service.job_status, service.spec.mode
    by_node = mode.replicated is None and mode.replicated_job is None

    def counts(task: Task) -> bool:
        node = view.node(task.node_id)
        if by_node and (node is None or is_down(node) or node.spec.availability == Availability.DRAIN):
            return False
        if status is not None:
            return task.job_iteration == status.iteration
        # a scheduled service that is no job gets a new spec for each run
        return not is_dirty(task, service, view.revision_of, node)

    return list(group(filter(counts, view.tasks_of_service(service.id)), by_node).values())


def _is_done(slot: Slot) -> bool:
    return any(task.status.state == TaskState.COMPLETE for task in slot.tasks)


def _bad_run(view: SwarmView, service: Service, slots: list[Slot]) -> BadRun | None:
    """Return what has gone wrong since the last run that succeeded."""
    service, stored = service.as_running, BAD_RUNS.get(view, service.id)
    unfinished = [slot for slot in slots if not _is_done(slot)]
    failures = filter(None, (_failure(view, service, slot) for slot in unfinished))
    found = max(failures, key=lambda failure: failure.is_certain, default=None)
    if stored is None:
        return found
    stored = replace(stored, since_ns=stored.since_ns or BAD_RUNS.created_at_ns(view, service.id))
    if found is not None:
        return replace(found, since_ns=stored.since_ns, is_certain=found.is_certain or stored.is_certain)
    job = service.spec.mode.replicated_job
    wanted_completions = 1
    if job is not None and job.total_completions:
        wanted_completions = job.total_completions
    if unfinished or len(slots) < wanted_completions:
        return stored
    completed_at_ns = max(slot.latest.status.applied_at_ns for slot in slots)
    if completed_at_ns < stored.since_ns:
        # an earlier success doesn't make up for a run that was missed
        return stored
    return None


def _failure(view: SwarmView, service: Service, slot: Slot) -> BadRun | None:
    """Return the failure of a slot that won't be tried again, or has failed `MAX_ATTEMPTS` times."""
    failed = [task for task in slot.tasks if has_failed(task, service)]
    latest = slot.latest
    has_ended = latest.status.state.is_terminal or not slot.active
    is_given_up = has_ended and not should_restart(slot, latest, service.spec.task_template)
    if not is_given_up and max(len(failed), latest.failures_before) < MAX_ATTEMPTS:
        return None
    task = (failed or [latest])[-1]
    is_certain = bool(failed) or not is_given_up
    text = f"{'has failed' if is_certain else 'was interrupted'}: {cause_of(view, task)}"
    return BadRun(since_ns=task.status.applied_at_ns, text=text, is_certain=is_certain, task_id=task.id)


def _blocked(slots: list[Slot]) -> BadRun | None:
    """A job that waits for another service is left out, since that service has a finding if it doesn't come up."""
    for slot in slots:
        for task in slot.active:
            if has_no_place(task) and not awaits_service(task):
                return BadRun(since_ns=task.meta.created_at_ns, text=f"can't start: {task.status.err}")
    return None
