"""Finds a job that would fail if a backup stopped its database now. Pure.

A nightly job and the nightly backup are often due in the same minute, and a run that fails isn't repeated. So a
scheduled backup lets the job finish. The wait has a limit, since a job that hangs must not prevent backups.
"""

from __future__ import annotations

from shoal.core.data.backups.mount_labels import consistency_of
from shoal.core.data.backups.subject import Subject
from shoal.core.orchestrate.slots import has_no_place
from shoal.core.services.cron import due_runs
from shoal.core.services.kinds import is_declared_job
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.backups import STOP, BackupState
from shoal.model.objects import Service, Task

# shorter than the two hours after which a backup counts as late
MAX_WAIT_NS = 3600 * SECOND_NS


def awaited_job(view: SwarmView, subject: Subject, state: BackupState, now_ns: int) -> str:
    """Return the name of an unfinished job on a network of a service that a backup stops; empty if it can begin."""
    if not _may_wait(subject, state, now_ns) or consistency_of(view, subject) != STOP:
        return ""
    writers = filter(None, (view.service_named(name) for name, _ in subject.writers))
    network_ids = {network_id for writer in writers for network_id in _network_ids(writer)}
    for job in filter(is_declared_job, view.services()):
        is_neighbour = bool(network_ids & _network_ids(job))
        if is_neighbour and any(_is_at_work(view, task) for task in view.tasks_of_service(job.id)):
            return job.spec.name
    return ""


def _may_wait(subject: Subject, state: BackupState, now_ns: int) -> bool:
    """A person who asks for a backup has chosen its time."""
    schedule = subject.settings.schedule
    if schedule is None or state.is_by_hand or state.is_queued:
        return False
    is_next_due = due_runs(schedule, state.last_due_ns, now_ns).latest_ns is not None
    return not is_next_due and now_ns < state.last_due_ns + MAX_WAIT_NS


def _is_at_work(view: SwarmView, task: Task) -> bool:
    """Whether a task runs, or is about to."""
    is_unfinished = task.is_wanted and not task.status.state.is_terminal
    has_lost_its_node = bool(task.node_id) and is_down(view.node(task.node_id))
    return is_unfinished and not has_lost_its_node and not has_no_place(task)


def _network_ids(service: Service) -> set[str]:
    return {network.target for network in service.spec.task_template.networks}
