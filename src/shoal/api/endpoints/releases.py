"""`/shoal/stacks/{name}/turn` and `/release`: how Shoal's command deploys a stack. Not in Docker's API."""

from __future__ import annotations

from contextlib import nullcontext

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import TOKEN_SCOPE, actor_of, claimed_author, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.forecast import forecast_view
from shoal.core.data.volumes.sharing import mounts_of
from shoal.core.deployments import history
from shoal.core.deployments.release_steps import running_steps
from shoal.core.effects.keys import MAX_KEY_CHARACTERS, MAX_SHOWN_KEYS
from shoal.core.losses.live import live_release
from shoal.core.losses.project_records import with_projects
from shoal.core.variables.patterns import patterns_of
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.manager.control.node_questions import record_volumes_of_plugins
from shoal.manager.deployments.release import Sending, number_if_written, plan_dry_run, plan_release
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS, ShownKeys, TurnAnswer, TurnRequest
from shoal.model.objects import Network
from shoal.model.releases import ReleasePlan, ReleaseRequest, WrittenRelease
from shoal.model.specs import ServiceSpec
from shoal.model.tokens import DEPLOY
from shoal.model.variables import STACK_VARIABLES
from shoal.store.store import Planned
from shoal.store.view import View


async def show_release(request: web.Request) -> web.Response:
    """Return what the live release was made of, for a client that compares its checkout with that."""
    view, stack, scope = await read_view(request), request.match_info["name"], request.get(TOKEN_SCOPE)
    live = live_release(view, stack)
    return json_response(with_projects(view, stack, live, lambda other: scope is None or scope.covers(other)))


async def take_turn(request: web.Request) -> web.Response:
    """Reserve a stack for a client's deployment, for another 20 seconds. Otherwise, say whose turn it is."""
    body, stack = await read_body(request, TurnRequest), request.match_info["name"]
    view, author = await read_view(request), claimed_author(request, body.author)
    turns, last = require_manager(request).leader.turns, history.last_deployment(view, stack)
    holder, now_ns = turns.attending(view, stack), require_manager(request).store.clock.now_ns()
    answer = TurnAnswer(takes_release=True)
    steps = running_steps(view, stack, now_ns) if holder is None and not body.takes_over else ()
    if steps and last is not None and last.state.client_id != body.client_id:
        return json_response(replace(answer, waits_for=last.author, step=steps[0]))
    if other := turns.take(view, stack, body.client_id, author, takes_over=body.takes_over):
        return json_response(replace(answer, waits_for=other.author))
    has_variables = STACK_VARIABLES.version(view, stack) > 0 or bool(patterns_of(view, stack))
    return json_response(replace(answer, last=last.number if last else 0, has_variables=has_variables))


async def give_turn_back(request: web.Request) -> web.Response:
    manager = require_manager(request)
    manager.leader.turns.give_back(manager.store.view, request.match_info["name"], request.query.get("clientID", ""))
    return empty_response()


async def receive_release(request: web.Request) -> web.Response:
    """Write a whole release, or nothing. With `dryRun`, only say what that would do."""
    release = await read_body(request, ReleaseRequest)
    release = replace(release, author=claimed_author(request, release.author))
    sending = Sending(request.match_info["name"], release, actor_of(request))
    if flag(request, "dryRun"):
        return json_response(await _plan(request, sending))
    return json_response(WrittenRelease(number=await _write(request, sending)))


async def _plan(request: web.Request, sending: Sending) -> ReleasePlan:
    store, ids = require_manager(request).store, request.app[CONTEXT].ids
    now_ns = store.clock.now_ns()
    preview = (await store.try_out(lambda view: plan_dry_run(view, sending, ids, now_ns), sending.actor)).value
    return replace(preview.plan, services=tuple(map(forecast_view, preview.forecasts)))


async def _write(request: web.Request, sending: Sending) -> int:
    manager, ids, view = require_manager(request), request.app[CONTEXT].ids, await read_view(request)
    store, stack, release = manager.store, sending.stack, sending.release
    if number := number_if_written(view, stack, release.client_id):
        return number
    if other := manager.leader.turns.take(view, stack, release.client_id, release.author):
        raise Conflict(f"{other.author} is deploying stack {stack}: deploy again afterwards")
    for spec in release.services:
        if _has_other_volumes(view, spec):
            await record_volumes_of_plugins(store, manager.remote_containers, spec)
    sending = sending._replace(answers=await manager.leader.sites.ask_before(view, stack))

    def plan(view: View) -> Planned[int]:
        # the first request may have been on its way until now
        if number := number_if_written(view, stack, release.client_id):
            return Planned((), number)
        return plan_release(view, sending, ids, store.clock.now_ns())

    creates_network = any(view.by_name(Network, network.name) is None for network in release.networks)
    async with manager.control.networks.choosing if creates_network else nullcontext():
        return await store.update_many(plan, sending.actor)


async def store_shown_keys(request: web.Request) -> web.Response:
    """Remember the advice that a command has shown. Risks only appear once the release runs, so this comes last."""
    stack, keys = request.match_info["name"], (await read_body(request, ShownKeys)).keys
    if len(keys) > MAX_SHOWN_KEYS or any(len(key) > MAX_KEY_CHARACTERS for key in keys):
        raise InvalidArgument(f"send at most {MAX_SHOWN_KEYS} keys of at most {MAX_KEY_CHARACTERS} characters")

    def plan(view: View) -> list[Action]:
        record = DEPLOYMENTS.get(view, f"{stack}/{request.match_info['number']}")
        if record is None:
            raise NotFound(f"stack {stack} has no such deployment: see `shoal stack history {stack}`")
        return [DEPLOYMENTS.put(view, record.key, replace(record, shown_keys=keys))]

    await read_view(request)
    await require_manager(request).store.update(plan, actor_of(request))
    return empty_response()


def _has_other_volumes(view: View, spec: ServiceSpec) -> bool:
    stored = history.current_spec(view, spec.name)
    had = {mount.source for mount in mounts_of(stored, "volume")} if stored is not None else set()
    return any(mount.source not in had for mount in mounts_of(spec, "volume"))


ROUTES = (
    Route("POST", "/shoal/stacks/{name}/deployments/{number}/shown", store_shown_keys, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/stacks/{name}/release", show_release, DEPLOY),
    Route("POST", "/shoal/stacks/{name}/release", receive_release, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/stacks/{name}/turn", take_turn, DEPLOY, Scope.LEADER),
    Route("DELETE", "/shoal/stacks/{name}/turn", give_turn_back, DEPLOY, Scope.LEADER),
)
