"""`/shoal/doctor`: diagnoses this node and its connections to other nodes. An extension of Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.alerts.tags import examine_tags
from shoal.core.data.findings import examine_data
from shoal.core.doctor.subnet_conflicts import examine_subnets
from shoal.core.routes.findings import examine_routes
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.diagnosis import Finding
from shoal.model.objects import Network, Node


def finding_view(finding: Finding) -> dict[str, str]:
    """Return a finding as JSON."""
    return {"Check": finding.check, "Level": finding.level, "Text": finding.text, "Remedy": finding.remedy}


async def doctor(request: web.Request) -> web.Response:
    """Return this node's findings; on a manager also those about the swarm's subnets and the data of services."""
    context = request.app[CONTEXT]
    findings = await context.report.examine()
    manager = context.manager()
    if manager is not None:
        from shoal.core.backup.findings import examine_backups
        from shoal.core.moving.drain import examine_drains

        # no ReadIndex: diagnosis must work without a quorum, too
        view = manager.store.view
        findings = (
            *findings,
            *examine_subnets(view.find(Network), view.find(Node)),
            *examine_data(view),
            *examine_tags(view),
            *examine_drains(view),
            *examine_backups(view, context.clock.now_ns()),
        )
        routes = examine_routes(view, certificate_statuses(view), context.clock.now_ns())
        # this node has spoken for itself
        findings += tuple(each for each in routes if each.check != f"routes on {context.report.host().hostname}")
    return json_response(
        {"Node": context.report.host().hostname, "Findings": [finding_view(each) for each in findings]}
    )


ROUTES = (Route("GET", "/shoal/doctor", doctor),)
