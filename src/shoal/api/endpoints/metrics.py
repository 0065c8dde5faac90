"""`GET /metrics`: metrics for Prometheus. Docker's daemon serves them on a separate port."""

from __future__ import annotations

from itertools import chain

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.findings import current_findings
from shoal.api.routing import Route
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.containers.container import RunStatus
from shoal.model.tokens import VIEW

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


async def metrics(request: web.Request) -> web.Response:
    """Return this node's metrics; on a manager also the swarm's."""
    # only here: the library takes 1 MB of memory, and most nodes are never asked
    from shoal.api.views.metrics import (
        backup_families,
        certificate_families,
        consensus_families,
        finding_families,
        metrics_text,
        node_families,
        route_families,
        swarm_families,
        usage_families,
    )

    context = request.app[CONTEXT]
    containers = context.engine.list()
    running = [each for each in containers if each.state.status == RunStatus.RUNNING]
    samples = zip(running, await context.engine.streams.totals(running), strict=True)
    images = len(context.engine.images.list())
    families = chain(node_families(context.version, context.node_id, containers, images), usage_families(samples))
    families = chain(families, route_families(await context.report.route_traffic()))
    manager = context.manager()
    if manager is not None:
        families = chain(families, certificate_families(certificate_statuses(manager.store.view)))
        families = chain(families, consensus_families(manager.consensus_status()), swarm_families(manager.store.view))
        families = chain(families, backup_families(manager.store.view, context.clock.now_ns()))
        families = chain(families, finding_families(await current_findings(request)))
    return web.Response(body=metrics_text(families), headers={"Content-Type": CONTENT_TYPE})


ROUTES = (Route("GET", "/metrics", metrics, VIEW),)
