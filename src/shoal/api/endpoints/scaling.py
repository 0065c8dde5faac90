"""`/shoal/services/{id}/autoscale`: why a service has its number of replicas. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import read_object, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.core.scaling.policy import parse_policy
from shoal.core.services.defaults import is_asleep, wanted_replicas
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_service
from shoal.model.tokens import VIEW


async def scaling(request: web.Request) -> web.Response:
    """Return the leader's reasoning about a service's replicas."""
    _, service = await read_object(request, find_service)
    policy = parse_policy(service.spec)
    if policy is None:
        name = service.spec.name
        raise InvalidArgument(f"service {name} doesn't scale by load: see `shoal service update --autoscale`")
    reasons = require_manager(request).leader.scaler.reasons
    return json_response(
        {
            "Replicas": wanted_replicas(service),
            "Minimum": policy.minimum,
            "Maximum": policy.maximum,
            "Reason": "it sleeps until a request arrives" if is_asleep(service) else reasons.get(service.id, ""),
            "LastStep": service.scaling.reason if service.scaling is not None else "",
        }
    )


ROUTES = (Route("GET", "/shoal/services/{id}/autoscale", scaling, VIEW, Scope.LEADER),)
