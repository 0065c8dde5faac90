"""How the swarm looks after itself: alerts, notifications, scaling, and pruning on all nodes. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import STALE, flag, read_object, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.alerts.ledger import delivery_finding
from shoal.core.alerts.settings import settings_of
from shoal.core.scaling.policy import parse_policy
from shoal.core.services.defaults import is_asleep, wanted_replicas
from shoal.core.status.finding import FAILURE, RISK, Finding
from shoal.core.status.nodes import no_leader
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_service
from shoal.manager.upkeep.findings import survey_store
from shoal.model.objects import Node, Service


async def status(request: web.Request) -> web.Response:
    """Return what needs a person. Any manager answers, also without a leader."""
    view = await read_view(request)
    found = survey_store(view, require_manager(request).store.clock.now_ns())
    alerts = (no_leader() if request.get(STALE) else None, *found, delivery_finding(view))
    shown = [each for each in alerts if each is not None and not each.is_undecided]
    return json_response(
        {
            "Alerts": [_finding_view(each) for each in shown if each.severity == FAILURE],
            "Risks": [_finding_view(each) for each in shown if each.severity == RISK],
            "Nodes": view.count(Node),
            "Services": view.count(Service),
            "Notifies": settings_of(view.cluster()) is not None,
        }
    )


def _finding_view(finding: Finding) -> dict[str, str]:
    return {"Kind": finding.kind, "Subject": finding.subject, "Text": finding.text, "Remedy": finding.remedy}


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
    Route("GET", "/shoal/status", status),
    Route("POST", "/shoal/notifications/test", test_notifications, Scope.LEADER),
    Route("GET", "/shoal/services/{id}/autoscale", scaling, Scope.LEADER),
    Route("POST", "/shoal/images/prune", prune_images, Scope.LEADER),
)
