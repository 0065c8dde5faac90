"""How the swarm looks after itself: notifications, scaling, and pruning on all nodes. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import flag, read_object, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.scaling.policy import parse_policy
from shoal.core.services.defaults import is_asleep, wanted_replicas
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_service


async def test_notifications(request: web.Request) -> web.Response:
    """Send a test message, from the node that sends the real ones."""
    await require_manager(request).upkeep.notifier.send_test()
    return empty_response()


async def scaling(request: web.Request) -> web.Response:
    """Return the leader's reasoning about a service's replicas."""
    _, service = await read_object(request, find_service)
    policy = parse_policy(service.spec)
    if policy is None:
        name = service.spec.name
        raise InvalidArgument(f"service {name} doesn't scale by load: see `shoal service update --autoscale`")
    reasons = require_manager(request).upkeep.scaler.reasons
    return json_response(
        {
            "Replicas": wanted_replicas(service),
            "Minimum": policy.minimum,
            "Maximum": policy.maximum,
            "Reason": "it sleeps until a request arrives" if is_asleep(service) else reasons.get(service.id, ""),
            "LastStep": service.scaling.reason if service.scaling is not None else "",
        }
    )


async def prune_images(request: web.Request) -> web.Response:
    """Remove on all nodes the images that were pulled for tasks and that no revision needs."""
    results = await require_manager(request).upkeep.images.prune(flag(request, "dryRun"))
    return json_response(
        [
            {
                "NodeID": node.id,
                "Hostname": node.description.hostname,
                "Images": done.names,
                "SpaceReclaimed": done.freed_bytes,
                "Hindrance": done.hindrance,
            }
            for node, done in results
        ]
    )


ROUTES = (
    Route("POST", "/shoal/notifications/test", test_notifications, Scope.LEADER),
    Route("GET", "/shoal/services/{id}/autoscale", scaling, Scope.LEADER),
    Route("POST", "/shoal/images/prune", prune_images, Scope.LEADER),
)
