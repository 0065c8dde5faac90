"""What services use, and how long the paths of their routes take: `shoal stack top`. Not in Docker's API."""

from __future__ import annotations

import asyncio

from aiohttp import web

from shoal.api.node_queries import query_nodes
from shoal.api.requests import TOKEN_SCOPE, read_view, require_manager, time_parameter_ns
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.errors import NotFound
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.units import SECOND_NS
from shoal.model.tokens import READ
from shoal.model.top import ReadTop

RESPONSE_TIMEOUT_SECONDS = 5.0


async def show_top(request: web.Request) -> web.Response:
    """Return the services and paths of a `stack`, or of all that the caller may see, `since` a time or for an hour."""
    from shoal.api.views.top import TopQuestion, releases_by_service, top_view
    from shoal.core.top.periods import HOUR_SECONDS, first_period

    manager, scope, stack = require_manager(request), request.get(TOKEN_SCOPE), request.query.get("stack")
    view = (await read_view(request)).copy()
    visible = view.services() if scope is None else scope.own_services
    services = [each for each in visible if stack in (None, each.spec.labels.get(NAMESPACE_LABEL))]
    if stack is not None and not services:
        raise NotFound(f"nothing found in stack: {stack}")
    now_seconds = manager.store.clock.wall_ns() // SECOND_NS
    wanted_seconds = time_parameter_ns(request, "since") // SECOND_NS or now_seconds - HOUR_SECONDS
    since_seconds, period_seconds = first_period(wanted_seconds, now_seconds)
    releases = await asyncio.to_thread(releases_by_service, view, services)
    call = ReadTop(
        services={service_id: each.for_nodes for service_id, each in releases.items()},
        since_seconds=since_seconds,
        period_seconds=period_seconds,
    )
    remote = manager.remote_containers
    answers = await query_nodes(view.nodes(), lambda node_id: remote.request(node_id, call), RESPONSE_TIMEOUT_SECONDS)
    question = TopQuestion(services, releases, since_seconds, now_seconds)
    return json_response(await asyncio.to_thread(top_view, view, question, answers, manager.store.history.all()))


ROUTES = (Route("GET", "/shoal/top", show_top, READ),)
