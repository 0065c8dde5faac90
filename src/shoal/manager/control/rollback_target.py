"""Finds the spec that a failing update goes back to."""

from __future__ import annotations

from shoal.core.orchestrate.update import RollbackTarget
from shoal.errors import ShoalError
from shoal.manager.control.service_plans import check_restorable, next_spec_version, previous_spec
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import ReplicatedService, ServiceMode
from shoal.model.states import UpdateState
from shoal.store.view import View


def rollback_target(view: View, service: Service) -> RollbackTarget | None:
    """Return what last ran, and what prevents a return to it; None if there is no such spec, or no update to fail."""
    status = service.update_status
    if status is None or status.state not in (UpdateState.UPDATING, UpdateState.PAUSED):
        return None
    previous = previous_spec(view, service)
    if previous is None:
        return None
    if service.scaled_replicas is not None:
        # that was a decision about the load, which nobody has asked to take back
        previous = replace(previous, mode=ServiceMode(replicated=ReplicatedService(replicas=service.scaled_replicas)))
    obstacle = ""
    try:
        check_restorable(view, service, previous)
    except ShoalError as error:
        obstacle = error.message
    return RollbackTarget(spec=previous, spec_version=next_spec_version(view, service), obstacle=obstacle)
