"""Forwards requests that only the leader can handle, in a single hop.

A change is never sent twice: once part of it may have reached the leader, a lost connection is reported to the client.
If there is no leader, the request waits for an election.
"""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import IS_FORWARDED
from shoal.api.routing import Handler
from shoal.errors import Conflict, NotLeader
from shoal.language.stack_labels import CHECKED_DEPLOYMENT, DEPLOYMENT_HEADER

LEADER_HANDLERS: web.AppKey[set[Handler]] = web.AppKey("shoal_leader_handlers")


@web.middleware
async def route_to_leader(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Forward requests for leader-only routes to the leader; handle all others here."""
    if request.match_info.handler not in request.app[LEADER_HANDLERS]:
        return await handler(request)
    if request.headers.get(DEPLOYMENT_HEADER, "").startswith(CHECKED_DEPLOYMENT):
        # a client must not pass a single write off as part of a deployment that the leader has checked
        raise Conflict(f"only the leader may mark a write as checked: leave the header {DEPLOYMENT_HEADER} out")
    return await run_on_leader(request, handler)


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
