"""`/shoal/services/{id}/run` and `/renew`: one-off tasks. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import actor_of, read_body, read_object, registry_auth, require_manager, up_to_date_control
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.manager.lookup import find_service
from shoal.model.requests import RunRequest, StackRunRequest
from shoal.model.tokens import DEPLOY


async def run(request: web.Request) -> web.Response:
    """Create a one-off task. Unless it is detached, its container starts once a client has attached to it."""
    body, control = await read_body(request, RunRequest), await up_to_date_control(request)
    service, warnings = await control.run_one_off(request.match_info["id"], body, actor_of(request))
    return json_response({"ID": service.id, "Name": service.spec.name, "Warnings": warnings}, status=201)


async def run_next_release(request: web.Request) -> web.Response:
    """Like `run`, from the spec in the request."""
    body, control = await read_body(request, StackRunRequest), await up_to_date_control(request)
    auth = registry_auth(request)
    service, warnings = await control.run_next_release(request.match_info["name"], body, auth, actor_of(request))
    return json_response({"ID": service.id, "Name": service.spec.name, "Warnings": warnings}, status=201)


async def renew(request: web.Request) -> web.Response:
    """Keep an attached one-off task for another 30 seconds."""
    _, service = await read_object(request, find_service)
    require_manager(request).leader.one_offs.renew(service.id)
    return empty_response()


ROUTES = (
    Route("POST", "/shoal/stacks/{name}/run", run_next_release, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/services/{id}/run", run, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/services/{id}/renew", renew, DEPLOY, Scope.LEADER),
)
