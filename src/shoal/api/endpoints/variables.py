"""`/shoal/stacks/{name}/variables`: what the swarm keeps in place of a stack's `.env`. Not in Docker's API."""

from __future__ import annotations

from collections.abc import Callable

from aiohttp import web

from shoal.api.requests import actor_of, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.variables.changes import after_edit, after_push, check_stack_name, none_stored
from shoal.core.variables.patterns import is_pattern, patterns_of, with_shared_variables
from shoal.core.versions import check_upgraded
from shoal.errors import Conflict
from shoal.model.base import replace
from shoal.model.tokens import DEPLOY
from shoal.model.variables import STACK_VARIABLES, StoredVariables, VariableEdit, VariablePush
from shoal.store.authors import current_author
from shoal.store.store import Planned
from shoal.store.view import View


async def show(request: web.Request) -> web.Response:
    """Return the variables; their values only with `values`, and those of matching patterns only with `shared`."""
    view, stack = await read_view(request), request.match_info["name"]
    stored = with_shared_variables(view, stack) if flag(request, "shared") else STACK_VARIABLES.get(view, stack)
    if stored is None:
        raise none_stored(stack)
    if not flag(request, "values"):
        stored = replace(stored, variables=tuple(replace(each, value="") for each in stored.variables))
    return json_response(replace(stored, version=STACK_VARIABLES.version(view, stack)))


async def push(request: web.Request) -> web.Response:
    """Replace all variables, unless they have changed since the client has compared them with its file."""
    body, stack = await read_body(request, VariablePush), request.match_info["name"]

    def change(view: View, author: str, now_ns: int) -> StoredVariables:
        if STACK_VARIABLES.version(view, stack) != body.version:
            raise Conflict(f"nothing was stored, since the variables of {stack} have changed meanwhile: push again")
        return after_push(STACK_VARIABLES.get(view, stack) or StoredVariables(), body, author, now_ns)

    return await _write(request, change)


async def edit(request: web.Request) -> web.Response:
    """Set and remove some variables, and leave the others."""
    body, stack = await read_body(request, VariableEdit), request.match_info["name"]

    def change(view: View, author: str, now_ns: int) -> StoredVariables:
        # a pattern's variables already stand for the whole `.env`
        is_first_own = STACK_VARIABLES.get(view, stack) is None and bool(patterns_of(view, stack))
        return after_edit(StoredVariables() if is_first_own else _stored(view, stack), body, author, now_ns)

    return await _write(request, change)


async def remove(request: web.Request) -> web.Response:
    """Delete all variables, so that the stack's deployments read `.env` again."""
    store, stack = require_manager(request).store, request.match_info["name"]

    def plan(view: View) -> Planned[None]:
        _stored(view, stack)
        return Planned([STACK_VARIABLES.remove(view, stack)], None)

    await store.update_with_retries(plan, actor_of(request))
    return empty_response()


def _stored(view: View, stack: str) -> StoredVariables:
    if (stored := STACK_VARIABLES.get(view, stack)) is None:
        raise none_stored(stack)
    return stored


async def _write(request: web.Request, change: Callable[[View, str, int], StoredVariables]) -> web.Response:
    store, stack = require_manager(request).store, request.match_info["name"]
    author = current_author() or actor_of(request)
    check_stack_name(stack)

    def plan(view: View) -> Planned[None]:
        if is_pattern(stack):
            check_upgraded(view, since="0.10")
        changed = change(view, author, store.clock.now_ns())
        is_same = changed == STACK_VARIABLES.get(view, stack)
        return Planned([] if is_same else [STACK_VARIABLES.put(view, stack, changed)], None)

    # one at a time, so that any number of simultaneous changes succeed
    await read_view(request)
    await store.update_many(plan, actor_of(request))
    return empty_response()


ROUTES = (
    Route("GET", "/shoal/stacks/{name}/variables", show, DEPLOY),
    Route("POST", "/shoal/stacks/{name}/variables", push, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/variables/edit", edit, DEPLOY, Scope.LEADER),
    Route("DELETE", "/shoal/stacks/{name}/variables", remove, DEPLOY, Scope.LEADER),
)
