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
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.model.deployments import ENDED_WRITES

LEADER_HANDLERS: web.AppKey[set[Handler]] = web.AppKey("shoal_leader_handlers")


@web.middleware
async def route_to_leader(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Forward requests for leader-only routes to the leader; handle all others here."""
    if request.match_info.handler not in request.app[LEADER_HANDLERS]:
        return await handler(request)
    if DEPLOYMENT_HEADER in request.headers:
        _check_may_write(request)
    return await run_on_leader(request, handler)


def _check_may_write(request: web.Request) -> None:
    """Refuse a laptop that wakes up, and goes on with its deployment where it fell asleep."""
    manager = request.app[CONTEXT].manager()
    if manager is not None and (ended := ENDED_WRITES.get(manager.store.view, request.headers[DEPLOYMENT_HEADER])):
        raise Conflict(f"deployment {ended.deployment_key} was ended while this command was away: deploy again")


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
