"""`/shoal/services/…`: revisions, canaries, rebalancing, and previews of deployments. Not in Docker's API."""

from __future__ import annotations

import time
from collections import Counter
from itertools import groupby

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import (
    actor_of,
    read_body,
    read_object,
    read_view,
    require_manager,
    up_to_date_control,
    version_number,
)
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.forecast import forecast_view
from shoal.api.views.rebalance import proposal_view
from shoal.api.views.service import service_spec_view
from shoal.api.views.shared import time_text
from shoal.core.effects.data_facts import dropped_sources
from shoal.core.placement.nodes import survey
from shoal.core.schedule.fit import plan_fit
from shoal.core.schedule.proposals import Proposals
from shoal.errors import InvalidArgument
from shoal.lib.threads import PLANNING_THREADS
from shoal.manager.control.dry_run.forecast import forecast_rollback, forecast_services
from shoal.manager.control.dry_run.obstacles import StackCheck, check_stack, live_services
from shoal.manager.control.dry_run.removal import forecast_removal
from shoal.manager.control.sightings import look_at_data, look_before_update
from shoal.manager.lookup import find_service
from shoal.manager.rebalance import check_replicated
from shoal.model.requests import FitRequest, PreviewRequest, RemovalRequest, StackCheckRequest
from shoal.model.tokens import DEPLOY, READ, VIEW


async def history(request: web.Request) -> web.Response:
    """Return the stored revisions of a service, newest first. The last scheduled run of a spec stands for all."""
    view, service = await read_object(request, find_service)
    revisions = sorted(view.revisions_of(service.id), key=lambda revision: -revision.spec_version)
    by_origin = [(origin, list(runs)) for origin, runs in groupby(revisions, lambda each: each.origin or each.meta)]
    tasks = Counter(task.spec_version for task in view.tasks_of_service(service.id) if task.is_wanted)
    cause = service.update_status.cause if service.update_status is not None else ""
    return json_response(
        [
            {
                "Revision": revision.spec_version,
                "CreatedAt": time_text(origin.created_at_ns),
                "Author": revision.author,
                "Current": revision.spec_version == service.spec_version,
                "Tasks": sum(tasks[each.spec_version] for each in (revision, *earlier)),
                "RollbackCause": cause if revision.spec_version == service.spec_version else "",
                "Spec": service_spec_view(revision.spec),
                "By": revision.claimed_author,
            }
            for origin, (revision, *earlier) in by_origin
        ]
    )


def _revision_wanted(request: web.Request) -> int:
    text = request.query.get("to", "")
    if not (text.isascii() and text.isdecimal() and len(text) < 20):
        raise InvalidArgument(f'to: invalid revision "{text}": use a number from `shoal service history`')
    return int(text)


async def preview_rollback(request: web.Request) -> web.Response:
    """Return what a rollback would do to a service's tasks: to the revision in `to`, or to the previous one."""
    revision = _revision_wanted(request) if "to" in request.query else None
    view, service = await read_object(request, find_service)
    manager = require_manager(request)
    now_ns = manager.store.clock.now_ns()
    forecast = await PLANNING_THREADS.run(forecast_rollback, view.copy(), service, revision, now_ns)
    if sources := dropped_sources(forecast.losses):
        await look_at_data(manager.store, manager.remote_containers.request, sources)
        forecast = await PLANNING_THREADS.run(forecast_rollback, view.copy(), service, revision, now_ns)
    return json_response(forecast_view(forecast) | {"Losses": forecast.losses})


async def roll_back(request: web.Request) -> web.Response:
    """Roll a service back to the revision given in `to`."""
    revision, version = _revision_wanted(request), version_number(request, "service")
    control = await up_to_date_control(request)
    warnings = await control.roll_back_service(request.match_info["id"], version, revision, actor_of(request))
    return json_response({"Warnings": warnings or None})


async def promote(request: web.Request) -> web.Response:
    """Continue a paused update beyond its canaries."""
    control = await up_to_date_control(request)
    await control.promote_service(request.match_info["id"], actor_of(request))
    return empty_response()


async def preview_rebalancing(request: web.Request) -> web.Response:
    """Return the moves that would spread a service's tasks evenly."""
    view, service = await read_object(request, find_service)
    check_replicated(service)
    return json_response(proposal_view(view, service, Proposals(view, time.time_ns()).of(service)))


async def rebalance(request: web.Request) -> web.Response:
    """Spread a service's tasks evenly; return the planned moves."""
    view, service = await read_object(request, find_service)
    check_replicated(service)
    proposal = Proposals(view, time.time_ns()).of(service)
    await require_manager(request).control.rebalance_service(service.id, actor_of(request))
    return json_response(proposal_view(view, service, proposal))


async def preview_services(request: web.Request) -> web.Response:
    """Return what writing some services would do to their tasks, and why it would be refused."""
    body = await read_body(request, PreviewRequest)
    view, now_ns = await read_view(request), require_manager(request).store.clock.now_ns()
    forecasts, refusals = await PLANNING_THREADS.run(forecast_services, view.copy(), body.services, now_ns)
    return json_response({"Services": list(map(forecast_view, forecasts)), "Refusals": refusals})


async def preview_fit(request: web.Request) -> web.Response:
    """Return how many tasks of new or changed services would fit on the nodes, and which services would be rejected."""
    body = await read_body(request, FitRequest)
    check = await _check(request, StackCheckRequest(services=body.services, removed=body.removed))
    refusals = {each.name: each.text for each in reversed(check.obstacles) if each.object_kind == "service"}
    # unlike the check's figures, these are for the specs as they are, whose folders have no node yet
    view = (await read_view(request)).copy()
    found = await PLANNING_THREADS.run(
        lambda: plan_fit(body.services, survey(view.nodes(), view, time.time_ns()), view)
    )
    return json_response(
        [
            {
                "Name": fit.name,
                "Wanted": fit.wanted,
                "Placed": fit.placed,
                "Explanation": fit.explanation,
                "Refusal": refusals.get(fit.name, ""),
            }
            for fit in found
        ]
    )


async def preview_removal(request: web.Request) -> web.Response:
    """Return what keeps objects from being removed, and what other stacks would lose."""
    body = await read_body(request, RemovalRequest)
    view, now_ns = await read_view(request), require_manager(request).store.clock.now_ns()
    return json_response(await PLANNING_THREADS.run(forecast_removal, view.copy(), body, now_ns))


async def preview_stack(request: web.Request) -> web.Response:
    """Return everything that keeps a stack from running, and where its folders would be created."""
    return json_response(await _check(request, await read_body(request, StackCheckRequest)))


async def _check(request: web.Request, body: StackCheckRequest) -> StackCheck:
    view, manager = await read_view(request), require_manager(request)
    await look_before_update(manager.store, manager.remote_containers, body.services, live_services(view, body))
    near_node_id = request.app[CONTEXT].node_id
    return await check_stack(view, manager.remote_containers, body, near_node_id, manager.store.clock.now_ns())


ROUTES = (
    Route("POST", "/shoal/services/fit", preview_fit, DEPLOY),
    Route("POST", "/shoal/removals/plan", preview_removal, DEPLOY),
    Route("POST", "/shoal/stacks/plan", preview_services, DEPLOY),
    Route("POST", "/shoal/stacks/check", preview_stack, DEPLOY),
    Route("GET", "/shoal/services/{id}/rebalance", preview_rebalancing, READ),
    Route("POST", "/shoal/services/{id}/rebalance", rebalance, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/services/{id}/history", history, VIEW),
    Route("GET", "/shoal/services/{id}/rollback", preview_rollback, READ),
    Route("POST", "/shoal/services/{id}/rollback", roll_back, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/services/{id}/promote", promote, DEPLOY, Scope.LEADER),
)
