"""Finds the spec that a failing update goes back to."""

from __future__ import annotations

from shoal.core.allocate.plan import Claims
from shoal.core.allocate.ports import complete
from shoal.core.orchestrate.update import RollbackTarget
from shoal.errors import Forbidden
from shoal.manager.service_plans import check_privileges
from shoal.model.objects import Service
from shoal.store.view import View


def rollback_target(view: View, service: Service) -> RollbackTarget | None:
    """Return the previous spec if the service can be rolled back to it.

    None if there is none, another service uses one of its ports now, or the swarm no longer allows its privileges.
    """
    previous = view.revision(service.id, service.previous_spec_version) if service.previous_spec_version else None
    if previous is None:
        return None
    try:
        check_privileges(view, previous.spec)
    except Forbidden:
        return None
    endpoint = previous.spec.endpoint_spec
    claims = Claims(view)
    for port in map(complete, endpoint.ports if endpoint else ()):
        shared = port.publish_mode == "host" and view.port_user(port.protocol, port.published_port) is None
        if port.published_port and not shared and claims.port_used(service, port.protocol, port.published_port):
            return None
    return previous.spec
