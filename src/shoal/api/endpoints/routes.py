"""`/shoal/routes`: the swarm's routes and their certificates. An extension of Docker's API."""

from __future__ import annotations

import re
from collections.abc import Iterator

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.findings import current_findings
from shoal.api.node_queries import query_nodes
from shoal.api.requests import TOKEN_SCOPE, actor_of, flag, read_view, require_manager, time_parameter_ns
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.route import route_views
from shoal.core.routes.addresses import parse_host
from shoal.core.routes.certificates import AUTHORITY
from shoal.core.routes.labels import INTERNAL, Routing, routing_of
from shoal.errors import InvalidArgument, NotFound
from shoal.manager.routes.orders import plan_renewal
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.base import replace
from shoal.model.routes import ReadRouteLog
from shoal.model.tokens import ADMIN, READ, VIEW
from shoal.store.view import View

DEFAULT_TAIL, MAX_TAIL = 1000, 10_000
LOG_TIMEOUT_SECONDS = 15.0


async def list_routes(request: web.Request) -> web.Response:
    """Return the routes with their tasks, certificates and errors."""
    view = await read_view(request)
    if not any(view.routed_hosts()):
        return json_response([])
    findings = await current_findings(request)
    return json_response(route_views(view, certificate_statuses(view), findings))


async def logs(request: web.Request) -> web.Response:
    """Return the `tail` of the logged or `failed` requests of all nodes, `since` a time and for an `address`."""
    from shoal.api.views.route_log import route_log_view

    view, remote, scope = await read_view(request), require_manager(request).remote_containers, request.get(TOKEN_SCOPE)
    tail = request.query.get("tail", str(DEFAULT_TAIL))
    if not re.fullmatch("[0-9]{1,5}", tail) or int(tail) > MAX_TAIL:
        raise InvalidArgument(f"tail: give a number from 0 to {MAX_TAIL}")
    host, slash, path = request.query.get("address", "").removeprefix("https://").partition("/")
    call = ReadRouteLog(
        tail=int(tail),
        since_ns=time_parameter_ns(request, "since"),
        only_failed=flag(request, "failed"),
        address=host.lower() + slash + path,
        service_names=None if scope is None else tuple(each.spec.name for each in scope.own_services),
    )
    hosts = {each.host for routing in _routings(view, call) for each in routing.ports}
    is_known = not host or not hosts.isdisjoint((host.lower(), f"*.{host.lower().partition('.')[2]}"))
    if not is_known and view.service_named(host) and (call.service_names is None or host in call.service_names):
        call, is_known = replace(call, address=slash + path, service_names=(host,)), True
    by_node = await query_nodes(view.nodes(), lambda node_id: remote.request(node_id, call), LOG_TIMEOUT_SECONDS)
    return json_response(route_log_view(view, by_node, call.tail) | {"HasRoute": is_known})


def _routings(view: View, call: ReadRouteLog) -> Iterator[Routing]:
    visible = (each for each in view.services() if call.service_names is None or each.spec.name in call.service_names)
    return filter(None, (routing_of(each.spec.labels) for each in visible))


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
    Route("GET", "/shoal/routes/logs", logs, READ),
    Route("GET", "/shoal/routes/authority", authority, VIEW),
    Route("POST", "/shoal/routes/renew", renew, ADMIN, Scope.LEADER),
)
