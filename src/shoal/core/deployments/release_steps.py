"""Ties the steps of a release, such as its migration, to the fate of their deployment. Pure.

A step that waits when its deployment is undone must never begin: the earlier code would meet the new schema. A step
that runs must not be stopped halfway, either by the undo or by the next deployment.
"""

from __future__ import annotations

from shoal.core.deployments.history import services_of
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.services.defaults import is_job, is_replicated, replicas_of
from shoal.core.services.kinds import MAX_FINISHING_NS, kind_of
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.states import TaskState


def running_steps(view: SwarmView, stack: str, now_ns: int) -> list[str]:
    """Return the steps that run now: services whose completion others await, and scripts that have completed before."""
    found = []
    for service in services_of(view, stack):
        facts = service.deployed
        if facts is None or facts.kind != ServiceKind.ONE_SHOT:
            continue
        running = [task for task in view.tasks_of_service(service.id) if _is_running(view, task)]
        # nothing says that such a script must end, so one that hangs must not keep its fix out for long
        has_young_run = any(now_ns - task.meta.created_at_ns < MAX_FINISHING_NS for task in running)
        if (facts.declaration.is_awaited and running) or (facts.has_finished and has_young_run):
            found.append(service.spec.name)
    return sorted(found)


def _is_running(view: SwarmView, task: Task) -> bool:
    has_process = TaskState.STARTING <= task.status.state <= TaskState.RUNNING
    return has_process and task.is_wanted and not is_down(view.node(task.node_id))


def has_yet_to_begin(view: SwarmView, service: Service) -> bool:
    """Whether a service that runs once would start a task later: its first one, or another attempt."""
    spec = service.spec
    can_start = not service.ran_elsewhere if is_job(spec) else is_replicated(spec) and replicas_of(spec) > 0
    if not can_start or kind_of(service) in (ServiceKind.SERVER, ServiceKind.SCHEDULED):
        return False
    iteration = service.job_status.iteration if service.job_status else None
    tasks = [task for task in view.tasks_of_service(service.id) if task.job_iteration == iteration]
    if any(_is_running(view, task) for task in tasks):
        return False
    own = [task for task in tasks if not is_dirty(task, service, view.revision_of, view.node(task.node_id))]
    return not own or any(task.is_wanted and not task.status.state.is_terminal for task in own)
