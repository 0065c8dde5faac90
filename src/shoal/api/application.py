"""Docker's HTTP API as an aiohttp application: routes with and without a version, headers, errors.

The application starts nothing by itself: the daemon serves it on a Unix socket and on TCP.
"""

from __future__ import annotations

import re
from contextlib import nullcontext
from functools import cache
from typing import TYPE_CHECKING

import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from shoal.api.context import CONTEXT, ApiContext
from shoal.api.endpoint_table import RouteTable, routes_of
from shoal.api.forwarding import LEADER_HANDLERS, route_to_leader
from shoal.api.requests import IS_FORWARDED, STALE, STALE_HEADER, actor_of, author_of
from shoal.api.responses import ENCODED_SERVICES, ENCODED_TASKS, JsonCache, error_response, unless_known
from shoal.api.routing import API_VERSION, MIN_API_VERSION, Handler
from shoal.api.streams import EVENT_LISTENERS, OPEN_STREAMS, cancel_streams
from shoal.engine.images.registry.user_agent import CLIENT
from shoal.errors import ShoalError
from shoal.language.stack_labels import AUTHOR_HEADER
from shoal.model.tokens import TOKEN_AUTHORITY, token_name_of
from shoal.rpc.begun_response import break_off_if_begun
from shoal.rpc.unexpected_errors import unexpected_error_text
from shoal.store.authors import writing_as

if TYPE_CHECKING:
    from shoal.api.tokens.guard import TokenGuard

_log = structlog.get_logger(__name__)

MAX_BODY_BYTES = 4 << 20
# a release carries all services, secrets and configs of a stack at once
MAX_RELEASE_BYTES = 64 << 20
_RELEASE_PATH = re.compile(r"/shoal/stacks/[^/]+/release$")
# as in Docker: URLs carry build arguments and whole Dockerfiles, and headers the credentials of all registries
_HEADER_LIMITS = {"max_line_size": 1 << 20, "max_field_size": 1 << 20}
_VERSION = re.compile(r"(\d+)\.(\d+)")


def make_application(context: ApiContext, is_forwarded: bool = False, needs_token: bool = False) -> web.Application:
    """Return the application that answers Docker's API from `context`.

    Args:
        context: the daemon.
        is_forwarded: requests come from other managers, which name the original caller in a header.
        needs_token: requests come from the port for tokens.
    """
    routes = RouteTable()
    middlewares = [
        _respond_to_errors,
        _check_version,
        _shorten_polls,
        _identify_caller(routes, needs_token),
        route_to_leader,
    ]
    application = web.Application(client_max_size=MAX_BODY_BYTES, middlewares=middlewares, handler_args=_HEADER_LIMITS)
    application[CONTEXT] = context
    application[IS_FORWARDED] = is_forwarded
    application.router.register_resource(routes)
    application[LEADER_HANDLERS] = routes.leader_handlers
    application[ENCODED_SERVICES] = JsonCache()
    application[ENCODED_TASKS] = JsonCache()
    application[OPEN_STREAMS] = set()
    application[EVENT_LISTENERS] = set()
    application.on_response_prepare.append(_add_headers)
    application.on_shutdown.append(cancel_streams)
    return application


def make_metrics_application(context: ApiContext) -> web.Application:
    """Return the application for the address where dockerd serves its metrics: it answers nothing else."""
    application = web.Application(middlewares=[_respond_to_errors])
    application[CONTEXT] = context
    for route in routes_of("metrics"):
        application.router.add_route(route.method, route.path, route.handler)
    return application


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers["Server"] = f"Docker/{request.app[CONTEXT].version} (linux)"
    response.headers["Api-Version"] = API_VERSION
    if request.get(STALE):
        response.headers[STALE_HEADER] = "true"
    response.headers["Ostype"] = "linux"
    response.headers["Docker-Experimental"] = "false"


@web.middleware
async def _respond_to_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn exceptions into error responses in Docker's format."""
    if _RELEASE_PATH.search(request.path):
        request = request.clone(client_max_size=MAX_RELEASE_BYTES)
    try:
        return await handler(request)
    except ShoalError as error:
        return _fail(request, error.status, error.message)
    except web.HTTPRequestEntityTooLarge:
        return error_response(413, f"the request's body is larger than {request.client_max_size} bytes")
    except (web.HTTPNotFound, web.HTTPMethodNotAllowed):
        return error_response(404, "page not found")
    except web.HTTPException as error:
        return error_response(error.status, error.reason)
    except ConnectionResetError:
        if request.transport is not None and not request.transport.is_closing():
            # another connection broke, and this one must break off as well
            raise
        # aiohttp would log a traceback for each client that leaves
        return error_response(400, "the connection was closed")
    except Exception as error:
        _log.exception("request failed", method=request.method, path=request.path)
        return _fail(request, 500, unexpected_error_text(error))


def _fail(request: web.Request, status: int, message: str) -> web.StreamResponse:
    break_off_if_begun(request, message)
    return error_response(status, message)


@web.middleware
async def _check_version(request: web.Request, handler: Handler) -> web.StreamResponse:
    text = request.match_info.get("api_version")
    if text is not None:
        requested = _parse_version(text)
        if requested is None:
            return error_response(400, f"invalid API version {text}: write it as {API_VERSION}")
        if requested > _known(API_VERSION):
            return error_response(
                400, f"client version {text} is too new. Maximum supported API version is {API_VERSION}"
            )
        if requested < _known(MIN_API_VERSION):
            return error_response(
                400,
                f"client version {text} is too old. Minimum supported API version is {MIN_API_VERSION}, "
                "please upgrade your client to a newer version",
            )
    return await handler(request)


@web.middleware
async def _shorten_polls(request: web.Request, handler: Handler) -> web.StreamResponse:
    response = await handler(request)
    is_poll = request.method == "GET" and "If-None-Match" in request.headers and not request.app[IS_FORWARDED]
    return unless_known(request, response) if is_poll else response


def _identify_caller(routes: RouteTable, needs_token: bool) -> Middleware:
    """Return the middleware that limits tokens, and records the requests of others once the swarm has had a token."""

    @cache
    def guard() -> TokenGuard:
        from shoal.api.tokens.guard import TokenGuard

        return TokenGuard()

    @web.middleware
    async def identify(request: web.Request, handler: Handler) -> web.StreamResponse:
        CLIENT.set(request.headers.get("User-Agent", ""))
        route = routes.definitions.get(request.match_info.route)
        if needs_token or (request.app[IS_FORWARDED] and token_name_of(actor_of(request))):
            return await guard().handle(request, route, handler)
        manager = request.app[CONTEXT].manager()
        with writing_as(author_of(request)) if AUTHOR_HEADER in request.headers else nullcontext():
            if route is not None and manager is not None and manager.store.view.records(TOKEN_AUTHORITY.topic):
                from shoal.api.tokens.audit_notes import note_if_possible

                await note_if_possible(request, route)
            return await handler(request)

    return identify


def _parse_version(text: str) -> tuple[int, int] | None:
    match = _VERSION.fullmatch(text)
    return (int(match[1]), int(match[2])) if match is not None and len(text) < 12 else None


@cache
def _known(text: str) -> tuple[int, int]:
    parsed = _parse_version(text)
    assert parsed is not None, "our own version is well formed"
    return parsed
