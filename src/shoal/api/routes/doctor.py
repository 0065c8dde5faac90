"""`/shoal/doctor`: diagnoses this node and its connections to other nodes. An extension of Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.backup.findings import good_backups
from shoal.core.routes.findings import examine_routes
from shoal.core.status import kinds
from shoal.core.status.checks import as_check
from shoal.manager.routes.statuses import certificate_statuses
from shoal.manager.upkeep.findings import survey_store
from shoal.model.diagnosis import CheckResult


def finding_view(finding: CheckResult) -> dict[str, str]:
    """Return a finding as JSON."""
    return {"Check": finding.check, "Level": finding.level, "Text": finding.text, "Remedy": finding.remedy}


async def doctor(request: web.Request) -> web.Response:
    """Return this node's findings; on a manager also those about the swarm's subnets and the data of services."""
    context = request.app[CONTEXT]
    findings = await context.report.examine()
    manager = context.manager()
    if manager is not None:
        # no ReadIndex: diagnosis must work without a quorum, too
        view = manager.store.view
        now_ns = context.clock.now_ns()
        skipped = (
            kinds.CERTIFICATE,
            kinds.GATEWAY,
            kinds.REPLICAS,
            kinds.RELEASE,
            kinds.CRASHES,
            kinds.NODE,
            kinds.QUORUM,
            kinds.DISK,
        )
        listed = (each for each in survey_store(view, now_ns) if not each.is_undecided and each.kind not in skipped)
        findings = (*findings, *map(as_check, listed), *good_backups(view, now_ns))
        routes = examine_routes(view, certificate_statuses(view), context.clock.now_ns())
        # this node has spoken for itself
        findings += tuple(each for each in routes if each.check != f"routes on {context.report.host().hostname}")
    return json_response(
        {"Node": context.report.host().hostname, "Findings": [finding_view(each) for each in findings]}
    )


ROUTES = (Route("GET", "/shoal/doctor", doctor),)
