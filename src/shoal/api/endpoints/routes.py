"""`/shoal/routes`: the swarm's routes and their certificates. An extension of Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.findings import current_findings
from shoal.api.requests import actor_of, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.route import route_views
from shoal.core.routes.addresses import parse_host
from shoal.core.routes.certificates import AUTHORITY
from shoal.core.routes.labels import INTERNAL
from shoal.errors import NotFound
from shoal.manager.routes.orders import plan_renewal
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.tokens import ADMIN, VIEW


async def list_routes(request: web.Request) -> web.Response:
    """Return the routes with their tasks, certificates and errors."""
    view = await read_view(request)
    if not any(view.routed_hosts()):
        return json_response([])
    findings = await current_findings(request)
    return json_response(route_views(view, certificate_statuses(view), findings))


async def authority(request: web.Request) -> web.Response:
    """Return the root certificate of the swarm's authority for private names."""
    root = AUTHORITY.get(await read_view(request), INTERNAL)
    if root is None:
        raise NotFound("this swarm has no authority for routes yet: it is made with the first route")
    return json_response({"Certificate": root.certificate})


async def renew(request: web.Request) -> web.Response:
    """Have the certificate of a host name renewed now."""
    host, clock = parse_host(request.query.get("name", "")), request.app[CONTEXT].clock
    store = require_manager(request).store
    await store.update(lambda view: plan_renewal(view, host, clock.now_ns()), actor_of(request))
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/shoal/routes", list_routes, ADMIN),
    Route("GET", "/shoal/routes/authority", authority, VIEW),
    Route("POST", "/shoal/routes/renew", renew, ADMIN, Scope.LEADER),
)
