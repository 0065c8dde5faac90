"""Decides how long a stopping task may take to finish its job. Pure.

The leader allows extra time to the tasks that a release replaces. Their nodes then give it to those that listen on no
port, and are acting on their stop signal at the end of the usual grace period (`agent/task_stop.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.services.declarations import newest_deployment
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import FAILOVER
from shoal.core.tasks.finishing import MAX_JOB_NS
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.deployments import DeploymentPhase
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState


def with_job_time(view: SwarmView, task: Task) -> Task:
    """Return a task as its node needs it."""
    return replace(task, job_time_ns=_job_time_ns(view, task)) if _is_stopping(task) else task


def _job_time_ns(view: SwarmView, task: Task) -> int:
    spec, service = view.revision_of(task).spec, view.service(task.service_id)
    # the successor of a task with a lease counts on its end
    if _grace_ns(spec) is not None or FAILOVER.is_set(spec.labels):
        return 0
    if service is None:
        return MAX_JOB_NS if _was_pruned(view, spec) else 0
    if service.deployed is None or is_rollback(service) or not replaces_all_tasks(spec, service.spec):
        return 0
    # the release that adds a grace period says how long jobs take
    stated_ns = _grace_ns(service.spec)
    return MAX_JOB_NS if stated_ns is None else min(stated_ns, MAX_JOB_NS)


def _grace_ns(spec: ServiceSpec) -> int | None:
    return (spec.task_template.container_spec or ContainerSpec()).stop_grace_period


def _was_pruned(view: SwarmView, spec: ServiceSpec) -> bool:
    """Whether a release has dropped or renamed a service. An undo, a rollback and `service rm` remove services too."""
    last = newest_deployment(view, stack_label(spec))
    if last is None or last.restored_number or last.state.phase not in (DeploymentPhase.WATCHING, DeploymentPhase.LIVE):
        return False
    return spec.name not in last.members and any(map(view.service_named, last.members))


def tasks_with_other_job_time(view: SwarmView, changes: Iterable[tuple[object, object]]) -> tuple[str, ...]:
    """Return the stopping tasks whose time may differ after these changes, each an object before and after."""
    service_ids = {
        old.id
        for old, new in changes
        if isinstance(old, Service) and not (isinstance(new, Service) and new.spec_version == old.spec_version)
    }
    return tuple(task.id for id_ in service_ids for task in view.tasks_of_service(id_) if _is_stopping(task))


def _is_stopping(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING and not task.is_wanted and task.container is None
