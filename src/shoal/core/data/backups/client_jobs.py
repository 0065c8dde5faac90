"""Finds the jobs that would fail if a backup stopped their database now. Pure.

A nightly job and the nightly backup are often due in the same minute, and a run that fails isn't repeated. So a
scheduled backup lets the job finish. The wait has a limit, since a job that hangs must not prevent backups.
"""

from __future__ import annotations

from shoal.core.data.backups.subjects import Subject
from shoal.core.data.volumes.moves.groups import tasks_using
from shoal.core.orchestrate.slots import has_no_place
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.backups import STOP, BackupState
from shoal.model.objects import Task

# shorter than the two hours after which a backup counts as late
WAIT_BEFORE_COPY_SECONDS = 3600.0
# For jobs that begin during the first copy. Meanwhile, the node starts no container on the volumes.
WAIT_BEFORE_STOP_SECONDS = 60.0


def client_jobs(view: SwarmView, subject: Subject, state: BackupState, node_id: str) -> dict[str, str]:
    """Return the services of the unfinished tasks that share a network with what a backup stops, by the tasks' ids."""
    stops_tasks = subject.settings.consistency == STOP and not subject.settings.command
    # a person has chosen the time, and waits for the result
    if state.is_by_hand or not stops_tasks:
        return {}
    network_ids = set()
    for task in tasks_using(view, subject.volumes, node_id):
        network_ids |= _network_ids(view, task)
    found = {}
    for service in filter(is_meant_to_end, view.services()):
        for task in view.tasks_of_service(service.id):
            if is_at_work(view, task) and network_ids & _network_ids(view, task):
                found[task.id] = service.spec.name
    return found


def is_at_work(view: SwarmView, task: Task | None) -> bool:
    """Whether a task runs, or is about to."""
    if task is None or not task.is_wanted or task.status.state.is_terminal:
        return False
    if task.node_id and is_down(view.node(task.node_id)):
        return False
    return not has_no_place(task)


def _network_ids(view: SwarmView, task: Task) -> set[str]:
    return {network.target for network in view.revision_of(task).spec.task_template.networks}
