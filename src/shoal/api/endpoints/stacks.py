"""`/shoal/stacks/{name}/…`: the deployments of a stack, and its rollback. Not in Docker's API."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import actor_of, claimed_author, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.deployments import deployment_view, progress_view
from shoal.core.data.volumes.relative_folders import folder_paths
from shoal.core.deployments import history
from shoal.core.deployments.transitions import can_be_undone, state_after_request_to_undo
from shoal.core.effects.data_facts import dropped_sources
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.lib.json_types import Json
from shoal.lib.threads import PLANNING_THREADS
from shoal.manager.control.sightings import look_at_data
from shoal.manager.deployments.rollback import RollbackPlan, RollbackRequest, plan_rollback
from shoal.manager.images.needed import obstacles_of_release
from shoal.model.actions import Action
from shoal.model.deployments import (
    DEPLOYMENT_HEADS,
    DEPLOYMENTS,
    VALUE_LEDGERS,
    FolderRequest,
)
from shoal.model.tokens import DEPLOY, VIEW
from shoal.store.store import Planned
from shoal.store.view import View


async def list_deployments(request: web.Request) -> web.Response:
    """Return the recorded deployments of a stack, newest first."""
    view, stack = await read_view(request), request.match_info["name"]
    if not history.has_services(view, stack):
        raise NotFound(f"nothing found in stack: {stack}")
    return json_response(await view.examine(partial(_history_view, stack=stack)))


def _history_view(view: View, stack: str) -> list[Json]:
    return [
        {**deployment_view(each), "LostImages": obstacles_of_release(view, stack, each.number)}
        for each in reversed(history.history_of(view, stack))
    ]


async def show_progress(request: web.Request) -> web.Response:
    """Return one deployment, with what its services do at present."""
    view, stack, number = await read_view(request), request.match_info["name"], request.match_info["number"]
    if (head := DEPLOYMENT_HEADS.get(view, f"{stack}/{number}")) is None:
        raise NotFound(f"stack {stack} has no deployment {number}: see `shoal stack history {stack}`")
    now_ns = require_manager(request).store.clock.now_ns()
    show = partial(progress_view, deployment=head, now_ns=now_ns, with_all_services=flag(request, "all"))
    return json_response(await view.examine(show))


async def undo(request: web.Request) -> web.Response:
    """Let a deployment of `shoal deploy` fail now, so that it is undone. Nothing happens if it has its verdict."""
    store, stack = require_manager(request).store, request.match_info["name"]
    author = claimed_author(request, request.query.get("author", ""))

    def plan(view: View) -> list[Action]:
        record = DEPLOYMENTS.get(view, f"{stack}/{request.match_info['number']}")
        if record is None:
            raise NotFound(f"stack {stack} has no such deployment: see `shoal stack history {stack}`")
        if not can_be_undone(record.state):
            return []
        return history.plan_state(view, record, state_after_request_to_undo(record.state, author, store.clock.now_ns()))

    await read_view(request)
    await store.update(plan, actor_of(request))
    return empty_response()


async def find_folders(request: web.Request) -> web.Response:
    """Return the paths that the relative folders of a stack have, or would get."""
    body = await read_body(request, FolderRequest)
    stack = request.match_info["name"]
    if strangers := [each.service for each in body.folders if not each.service.startswith(f"{stack}_")]:
        raise InvalidArgument(f"Folders: {strangers[0]} is no service of stack {stack}: use its full name")
    return json_response(folder_paths(await read_view(request), stack, body.folders))


async def forget(request: web.Request) -> web.Response:
    """Delete the history of a stack."""
    store, stack = require_manager(request).store, request.match_info["name"]

    def plan(view: View) -> list[Action]:
        return [*history.plan_forgetting(view, history.heads_of(view, stack)), VALUE_LEDGERS.remove(view, stack)]

    await store.update(plan)
    return empty_response()


async def roll_back(request: web.Request) -> web.Response:
    """Return to the last deployment that was live, or to that in `to`. With `dryRun`, only say what that would do.

    `leaveOut`: services and secrets that stay as they are.
    `after`: the last deployment when the client has seen that plan.
    """
    store, stack, text = require_manager(request).store, request.match_info["name"], request.query.get("to")
    if text is not None and not (text.isdecimal() and len(text) < 20):
        raise InvalidArgument(f"to: use a number from `shoal stack history {stack}`")
    author, ids = claimed_author(request, request.query.get("author", "")), request.app[CONTEXT].ids

    wish = RollbackRequest(int(text) if text else None, author, request.query.getall("leaveOut", ()))

    def plan(view: View) -> Planned[RollbackPlan]:
        last = history.last_deployment(view, stack)
        if last is not None and request.query.get("after", str(last.number)) != str(last.number):
            raise Conflict(f"nothing was rolled back, because {last.author} has changed stack {stack} meanwhile")
        return plan_rollback(view, stack, wish, ids.new, store.clock.now_ns())

    view = await read_view(request)
    if flag(request, "dryRun"):
        done = (await PLANNING_THREADS.run(plan, view.copy())).value
        if sources := dropped_sources(done.effects):
            # only then, since a node that has just died keeps the rollback waiting
            await look_at_data(store, require_manager(request).remote_containers.request, sources)
            done = (await PLANNING_THREADS.run(plan, view.copy())).value
    else:
        await require_manager(request).leader.sites.ask_before(view, stack)
        done = await store.update_many(plan, actor_of(request))
    return json_response(done)


ROUTES = (
    Route("GET", "/shoal/stacks/{name}/deployments", list_deployments, VIEW),
    Route("DELETE", "/shoal/stacks/{name}/deployments", forget, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/deployments/{number}/undo", undo, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/stacks/{name}/deployments/{number}", show_progress, VIEW),
    Route("POST", "/shoal/stacks/{name}/folders", find_folders, DEPLOY),
    Route("POST", "/shoal/stacks/{name}/rollback", roll_back, DEPLOY, Scope.LEADER),
)
