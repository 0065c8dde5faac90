"""Finds the spec that a failing update goes back to, and keeps what that needs."""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.data.volumes.reused_data import returning_data
from shoal.core.orchestrate.phase import FINISHED, is_rollback, is_unfinished, phase_of
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.update_context import RollbackTarget
from shoal.core.services.defaults import is_job
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.errors import InvalidArgument, ShoalError
from shoal.manager.control.service_plans import (
    as_restored,
    check_restorable,
    next_spec_version,
    previous_spec,
    warnings_of_harm,
)
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import ReplicatedService, ServiceMode, ServiceSpec
from shoal.store.view import View


def rollback_target(view: View, service: Service, now_ns: int) -> RollbackTarget | None:
    """Return what last ran, and what prevents a return to it; None if there is no such spec."""
    previous = previous_spec(view, service)
    # going back would repeat a scheduled run
    if previous is None or has_scheduled_runs(service.spec):
        return None
    if service.scaled_replicas is not None:
        # that was a decision about the load, which nobody has asked to take back
        previous = replace(previous, mode=ServiceMode(replicated=ReplicatedService(replicas=service.scaled_replicas)))
    obstacle = ""
    try:
        previous = as_restored(view, service, previous)
        check_restorable(view, service, previous)
    except ShoalError as error:
        obstacle = error.message
    restored = replace(service, spec=previous)
    warnings = (*warnings_of_harm(view, service, restored), *returning_data(view, restored, now_ns))
    return RollbackTarget(
        spec=previous, spec_version=next_spec_version(view, service), obstacle=obstacle, warnings=warnings
    )


def check_no_update_needs(view: View, subject: str, is_used_by: Callable[[ServiceSpec], bool]) -> None:
    """Refuse to remove what an unfinished update needs to roll back or restart old tasks. Raises InvalidArgument."""
    for service in view.find(Service):
        if any(map(is_used_by, specs_of_unfinished_update(view, service))):
            name = service.spec.name
            raise InvalidArgument(
                f"{subject} is in use by service {name}, whose update may still go back to it: "
                f"remove it once the update has completed (see `shoal service ps {name}`)"
            )


def specs_of_unfinished_update(view: View, service: Service) -> list[ServiceSpec]:
    """Return the earlier specs whose tasks may be restarted, or to which the update may go back by itself."""
    if service.kept_run is not None:
        is_over = all(task.status.state.is_terminal for task in view.tasks_of_service(service.id))
        return [] if is_over else [service.kept_run.spec]
    if is_job(service.spec) or phase_of(service) in FINISHED:
        return []
    tasks = {task.spec_version: task for task in view.tasks_of_service(service.id) if task.is_wanted}.values()
    outdated = (task for task in tasks if is_dirty(task, service, view.revision_of, view.node(task.node_id)))
    specs = [view.revision_of(task).spec for task in outdated]
    # an update has no status until the orchestrator has seen it
    may_roll_back = (is_unfinished(service) or specs) and not is_rollback(service)
    previous = previous_spec(view, service) if may_roll_back else None
    return specs if previous is None else [*specs, previous]
