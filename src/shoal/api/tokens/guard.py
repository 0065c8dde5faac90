"""Checks each request that has a token, on the manager that receives it and again on the leader."""

from __future__ import annotations

import asyncio
import weakref

import msgspec
from aiohttp import web

from shoal.api.requests import (
    ACTOR,
    CURRENT_VIEW,
    HIDES_IMAGE,
    IS_FORWARDED,
    SHOWS_EVENT,
    STALE,
    TOKEN_SCOPE,
    actor_of,
    read_view,
    require_manager,
)
from shoal.api.responses import json_response
from shoal.api.routing import Handler, Route
from shoal.api.tokens.audit_notes import RefusalLog, note_request
from shoal.api.tokens.replies import REDUCERS, reduced, shows_event
from shoal.api.tokens.scoped_view import ScopedView
from shoal.api.tokens.targets import CHECKED_BY_STORE, check_body, confine
from shoal.ca.token_certificates import fingerprint_of
from shoal.core.tokens.lifecycle import valid_token
from shoal.core.tokens.missing_rights import Refused
from shoal.core.tokens.scope import TokenScope
from shoal.errors import Forbidden, NotFound, ShoalError, Unavailable
from shoal.model.objects import Config, Secret, Service, Task
from shoal.model.tokens import (
    ACTOR_PREFIX,
    ADMIN,
    VIEW,
    Token,
    token_name_of,
)
from shoal.store.authors import writing_as
from shoal.store.view import View

# the name and fingerprint of the token of each connection that has had a request admitted
ADMITTED: weakref.WeakKeyDictionary[asyncio.BaseTransport, tuple[str, str]] = weakref.WeakKeyDictionary()
MAX_EXECS = 1000
# they tell nothing about the swarm, so they needn't wait for its leader
_WITHOUT_STATE = ("/_ping", "/version")
_SCOPED_LISTS: dict[str, tuple[type, ...]] = {
    "/services": (Service,),
    "/tasks": (Service, Task),
    "/secrets": (Secret,),
    "/configs": (Config,),
}


class TokenGuard:
    def __init__(self) -> None:
        # the fingerprints of those who created them, by id
        self._execs: dict[str, str] = {}
        self._refusals = RefusalLog()

    async def handle(self, request: web.Request, route: Route | None, handler: Handler) -> web.StreamResponse:
        """Raises ShoalError."""
        if route is None:
            raise NotFound("page not found")
        store = require_manager(request).store
        # a leader has applied every revocation, or it has been deposed and its write will fail
        is_current = route.path == CHECKED_BY_STORE and require_manager(request).is_leader
        view = store.view if is_current or route.path in _WITHOUT_STATE else await read_view(request)
        if request.get(STALE):
            raise Unavailable("this manager has no leader, so it can't tell whether the token is still valid")
        try:
            token = _token_of(request, view, store.clock.wall_ns(), admits=route.path not in _WITHOUT_STATE)
            if token.role < route.role:
                hint = "; build with DOCKER_BUILDKIT=0" if route.path in ("/grpc", "/session") else ""
                raise Forbidden(
                    f"{route.method} {route.path} needs a token with --role {route.role.name.lower()}{hint}"
                )
            request[CURRENT_VIEW] = view
            # a token can't claim another name
            with writing_as(f"{ACTOR_PREFIX}{token.name}"):
                if token.role == ADMIN or route.path in _WITHOUT_STATE:
                    await note_request(request, route)
                    return await handler(request)
                return await self._within_stacks(request, route, handler, view, TokenScope(view, token))
        except Forbidden as error:
            await self._refusals.note(request, route, error.fields if isinstance(error, Refused) else ())
            raise

    async def _within_stacks(
        self, request: web.Request, route: Route, handler: Handler, view: View, scope: TokenScope
    ) -> web.StreamResponse:
        token, store = scope.token, require_manager(request).store
        if route.path.startswith("/exec/") and self._execs.get(request.match_info["id"]) != token.fingerprint:
            raise NotFound(f"No such exec instance: {request.match_info['id']}")
        try:
            await confine(request, route, view, scope)
        except NotFound:
            # clients look for objects that don't exist yet all the time
            if request.method != "GET":
                await self._refusals.note(request, route, ())
            raise
        if route.path in _SCOPED_LISTS:
            # a grant to depend on a service doesn't show its spec
            kinds = _SCOPED_LISTS[route.path]
            request[CURRENT_VIEW] = ScopedView(view, scope.owns if Service in kinds else scope.may_use, kinds)
        request[SHOWS_EVENT] = lambda event: shows_event(store.view, token, event)
        request[TOKEN_SCOPE] = scope
        request[HIDES_IMAGE] = scope.hides_image
        await note_request(request, route)
        try:
            response = await handler(request)
        except ShoalError:
            if route.path == CHECKED_BY_STORE:
                # other errors may name what belongs to another stack
                await check_body(request, route, view, scope)
            raise
        is_exec = route.path.endswith("/exec")
        if (
            (is_exec or token.role == VIEW or route.path in REDUCERS)
            and isinstance(response, web.Response)
            and response.status < 300
            and response.content_type == "application/json"
        ):
            assert isinstance(response.body, bytes), "replies in JSON are encoded at once"
            reply = msgspec.json.decode(response.body)
            if is_exec:
                self._execs[reply["Id"]] = token.fingerprint
                if len(self._execs) > MAX_EXECS:
                    del self._execs[next(iter(self._execs))]
            return json_response(reduced(view, scope, route.path, reply), response.status)
        return response


def _token_of(request: web.Request, view: View, now_ns: int, *, admits: bool) -> Token:
    """Identify the caller, and make it the actor of the request. Raises Forbidden.

    `admits`: its connection is closed once the token can't be checked. After only a ping, it gets an explanation.
    """
    if request.app[IS_FORWARDED]:
        return valid_token(view, token_name_of(actor_of(request)), now_ns)
    if (transport := request.transport) is None:
        raise ConnectionResetError
    if (known := ADMITTED.get(transport)) is None:
        tls = transport.get_extra_info("ssl_object")
        known = tls.getpeercert()["subject"][0][0][1], fingerprint_of(tls.getpeercert(binary_form=True))
    name, fingerprint = known
    request[ACTOR] = f"{ACTOR_PREFIX}{name}@{request.remote}"
    token = valid_token(view, name, now_ns)
    if token.fingerprint != fingerprint:
        raise Forbidden(f"token {name} has been revoked, and another has its name now")
    if admits:
        ADMITTED[transport] = known
    return token
