"""Forwards requests that only the leader can handle, in a single hop.

A change is never sent twice: once part of it may have reached the leader, a lost connection is reported to the client.
If there is no leader, the request waits for an election.
"""

from __future__ import annotations

from functools import wraps

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import IS_FORWARDED, read_view
from shoal.api.routing import Handler
from shoal.core.versions import check_upgraded
from shoal.errors import Conflict, NotLeader
from shoal.language.predecessor import OLD_COMMAND
from shoal.language.stack_labels import CHECKED_DEPLOYMENT, DEPLOYMENT_HEADER

LEADER_HANDLERS: web.AppKey[set[Handler]] = web.AppKey("shoal_leader_handlers")


@web.middleware
async def route_to_leader(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Forward requests for leader-only routes to the leader; handle all others here."""
    if request.match_info.handler not in request.app[LEADER_HANDLERS]:
        return await handler(request)
    if request.headers.get(DEPLOYMENT_HEADER, "").startswith(CHECKED_DEPLOYMENT):
        raise Conflict(OLD_COMMAND)
    return await run_on_leader(request, handler)


def on_upgraded_leader(handler: Handler) -> Handler:
    """Return a handler for the leader that waits for the end of an upgrade. A leader of 0.8 wouldn't refuse itself."""

    @wraps(handler)
    async def handle(request: web.Request) -> web.StreamResponse:
        check_upgraded(await read_view(request))
        return await run_on_leader(request, handler)

    return handle


async def run_on_leader(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Run `handler` if this node is the leader or no manager; otherwise return the leader's response."""
    context = request.app[CONTEXT]
    manager = context.manager()
    if manager is None or manager.is_leader:
        return await handler(request)
    if request.app[IS_FORWARDED]:
        raise NotLeader("this manager is no longer the leader: try again")
    try:
        return await context.forward(request)
    except NotLeader:
        # this manager was elected while the request waited
        return await handler(request)
