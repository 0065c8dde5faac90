"""`/shoal/doctor`: diagnoses this node and its connections to other nodes. An extension of Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.findings import current_findings
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.data.backups.findings import good_backups
from shoal.core.routes.findings import good_certificates
from shoal.core.status.doctor.finding_lines import as_check
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.status import kinds
from shoal.model.status.checks import Check, check_of
from shoal.model.status.diagnosis import CheckResult
from shoal.model.tokens import ADMIN


def finding_view(finding: CheckResult) -> dict[str, str]:
    """Return a finding as JSON."""
    return {"Check": finding.check, "Level": finding.level, "Text": finding.text, "Remedy": finding.remedy}


async def doctor(request: web.Request) -> web.Response:
    """Return this node's checks; on a manager also the swarm's findings, which have a `Kind`."""
    context = request.app[CONTEXT]
    own, manager, hostname = await context.report.examine(), context.manager(), context.report.host().hostname
    lines = [finding_view(each) for each in own]
    if manager is not None:
        # no ReadIndex: diagnosis must work without a quorum, too
        view, now_ns, findings = manager.store.view, context.clock.now_ns(), await current_findings(request)
        # the swarm's findings cover all routes, and this host has just spoken for itself
        lines = [each for each in lines if check_of(each["Check"]) != Check.ROUTE]
        lines += (
            finding_view(as_check(each)) | {"Kind": each.kind, "Subject": each.subject}
            for each in findings
            if (each.kind, each.subject) != (kinds.HOST, hostname)
        )
        lines += map(
            finding_view, (*good_backups(view, now_ns), *good_certificates(certificate_statuses(view), now_ns))
        )
    return json_response({"Node": hostname, "Findings": lines})


ROUTES = (Route("GET", "/shoal/doctor", doctor, ADMIN),)
