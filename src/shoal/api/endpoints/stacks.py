"""`/shoal/stacks/{name}/…`: the deployments of a stack, and its rollback. Not in Docker's API."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import actor_of, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.deployments import deployment_view, progress_view
from shoal.core.data.volumes.relative_folders import folder_paths, plan_folder_record
from shoal.core.deployments import history
from shoal.core.deployments.outcome import outcome_of
from shoal.core.deployments.release_steps import running_steps
from shoal.core.deployments.transitions import can_be_undone, plan_end_of_writes, state_after_request_to_undo
from shoal.core.losses.live import live_release
from shoal.core.services.declarations import declaration_of
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.lib.json_types import Json
from shoal.lib.threads import PLANNING_THREADS
from shoal.manager.control.effects import plan_ledger_after_writes, plan_ledger_before_writes
from shoal.manager.deployments.requests import plan_beginning
from shoal.manager.deployments.restoring import unused_project_files
from shoal.manager.deployments.rollback import RollbackPlan, RollbackRequest, plan_rollback
from shoal.manager.images.needed import obstacles_of_release
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import (
    DEPLOYMENT_HEADS,
    DEPLOYMENTS,
    VALUE_LEDGERS,
    DeploymentEnd,
    DeploymentPhase,
    DeploymentStart,
    FolderRequest,
    TurnRequest,
)
from shoal.model.tokens import DEPLOY, VIEW, token_name_of
from shoal.model.variables import STACK_VARIABLES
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


async def show_release(request: web.Request) -> web.Response:
    """Return what the live release was made of, for a client that compares its checkout with that."""
    return json_response(live_release(await read_view(request), request.match_info["name"]))


async def take_turn(request: web.Request) -> web.Response:
    """Reserve a stack for a client's deployment, for another 20 seconds. Otherwise, say whose turn it is."""
    body, stack = await read_body(request, TurnRequest), request.match_info["name"]
    view, author = await read_view(request), _author(request, body.author)
    turns = require_manager(request).leader.turns
    holder, now_ns = turns.attending(view, stack), require_manager(request).store.clock.now_ns()
    if holder is None and not body.takes_over and (steps := running_steps(view, stack, now_ns)):
        last = history.last_deployment(view, stack)
        if last is not None and last.state.client_id != body.client_id:
            return json_response({"WaitsFor": last.author, "CanTakeOver": True, "Step": steps[0]})
    if other := turns.take(view, stack, body.client_id, author, takes_over=body.takes_over):
        return json_response({"WaitsFor": other.author, "CanTakeOver": True})
    heads = history.heads_of(view, stack)
    own = heads if history.has_services(view, stack) else []
    services = history.services_of(view, stack)
    standing = [each for each in own if each.state.phase != DeploymentPhase.UNDONE]
    return json_response(
        {
            "Last": heads[-1].number if heads else 0,
            "Outcome": outcome_of(own[-1].state) if own else "",
            "IsUnchecked": bool(own and own[-1].state.unchecked_sites),
            "HasVariables": STACK_VARIABLES.version(view, stack) > 0,
            # only the command of 0.8 reads these four
            "Inputs": standing[-1].inputs if standing else (),
            "Origin": standing[-1].origin if standing else {},
            "CanUndo": True,
            "CanPrune": True,
            "Unguarded": [each.spec.name for each in services if not declaration_of(view, each).is_always_guarded],
        }
    )


async def give_turn_back(request: web.Request) -> web.Response:
    manager = require_manager(request)
    manager.leader.turns.give_back(manager.store.view, request.match_info["name"], request.query.get("clientID", ""))
    return empty_response()


def _author(request: web.Request, claimed: str) -> str:
    """Whoever has no token is root, and may say who they are."""
    actor = actor_of(request)
    return claimed if claimed and not token_name_of(actor) else actor


async def begin(request: web.Request) -> web.Response:
    """Record the services that a deployment is about to write, and return its number."""
    body, store = await read_body(request, DeploymentStart), require_manager(request).store
    stack, author = request.match_info["name"], _author(request, body.author)
    start = replace(body, author=author)
    answers = await require_manager(request).leader.sites.ask_before(await read_view(request), stack)

    def plan(view: View) -> Planned[int]:
        if other := require_manager(request).leader.turns.take(view, stack, body.client_id, author):
            raise Conflict(f"{other.author} is deploying stack {stack}: deploy again afterwards")
        begun = plan_beginning(view, stack, start, actor_of(request), answers, store.clock.now_ns())
        of_ledger = plan_ledger_before_writes(view, stack, request.app[CONTEXT].ids.new_hex())
        return Planned([*begun.actions, *of_ledger], begun.value)

    number = await store.update_with_retries(plan)
    return json_response({"Number": number}, status=201)


async def finish(request: web.Request) -> web.Response:
    """Record what a deployment has changed, and remove project files that nothing needs any more."""
    body = await read_body(request, DeploymentEnd) if request.body_exists else DeploymentEnd()
    store, stack = require_manager(request).store, request.match_info["name"]

    def plan(view: View) -> list[Action]:
        record = DEPLOYMENTS.get(view, f"{stack}/{request.match_info['number']}")
        if record is None or record.is_finished:
            raise NotFound(f"stack {stack} has no such unfinished deployment")
        return [
            *plan_end_of_writes(view, record, body.error, body.awaits_verdict, store.clock.now_ns()),
            *unused_project_files(view, stack),
            *plan_folder_record(view, stack, body.folders, body.filled),
            *plan_ledger_after_writes(view, stack, body.origins, record.author),
        ]

    await read_view(request)
    await store.update(plan, actor_of(request))
    return empty_response()


async def undo(request: web.Request) -> web.Response:
    """Let a deployment of `shoal deploy` fail now, so that it is undone. Nothing happens if it has its verdict."""
    store, stack = require_manager(request).store, request.match_info["name"]
    author = _author(request, request.query.get("author", ""))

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
    author, ids = _author(request, request.query.get("author", "")), request.app[CONTEXT].ids

    wish = RollbackRequest(int(text) if text else None, author, request.query.getall("leaveOut", ()))

    def plan(view: View) -> Planned[RollbackPlan]:
        last = history.last_deployment(view, stack)
        if last is not None and request.query.get("after", str(last.number)) != str(last.number):
            raise Conflict(f"nothing was rolled back, because {last.author} has changed stack {stack} meanwhile")
        return plan_rollback(view, stack, wish, ids.new, store.clock.now_ns())

    view = await read_view(request)
    if flag(request, "dryRun"):
        done = (await PLANNING_THREADS.run(plan, view.copy())).value
    else:
        await require_manager(request).leader.sites.ask_before(view, stack)
        done = await store.update_many(plan, actor_of(request))
    return json_response(done)


ROUTES = (
    Route("GET", "/shoal/stacks/{name}/deployments", list_deployments, VIEW),
    Route("POST", "/shoal/stacks/{name}/deployments", begin, DEPLOY, Scope.LEADER),
    Route("DELETE", "/shoal/stacks/{name}/deployments", forget, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/deployments/{number}/finish", finish, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/deployments/{number}/undo", undo, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/stacks/{name}/deployments/{number}", show_progress, VIEW),
    Route("GET", "/shoal/stacks/{name}/release", show_release, DEPLOY),
    Route("POST", "/shoal/stacks/{name}/turn", take_turn, DEPLOY, Scope.LEADER),
    Route("DELETE", "/shoal/stacks/{name}/turn", give_turn_back, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/folders", find_folders, DEPLOY),
    Route("POST", "/shoal/stacks/{name}/rollback", roll_back, DEPLOY, Scope.LEADER),
)
