"""What the dashboard shows of stacks and their jobs, and the caller's role. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.findings import current_findings
from shoal.api.requests import TOKEN_SCOPE, read_object, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.api.views.deployments import head_view, stack_addresses
from shoal.core.data.backups.gaps import OPTED_OUT, DataItem, with_backups
from shoal.core.deployments.history import heads_by_stack
from shoal.core.losses.live import live_release
from shoal.core.services.run_history import RUNNING, next_run_time, runs_of, runs_text
from shoal.core.status.applications import application
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS, format_time
from shoal.manager.lookup import find_service
from shoal.model.objects import node_name
from shoal.model.status.finding import Finding
from shoal.model.tokens import ADMIN, VIEW
from shoal.store.view import View


async def list_applications(request: web.Request) -> web.Response:
    """Return the caller's stacks with their health, addresses, deployments and data."""
    view, scope = await read_view(request), request.get(TOKEN_SCOPE)
    services = view.services() if scope is None else scope.own_services
    stacks = sorted(set(filter(None, (each.spec.labels.get(NAMESPACE_LABEL) for each in services))))
    findings = await current_findings(request)
    return json_response(await view.examine(lambda copy: _application_views(copy, stacks, findings)))


def _application_views(view: View, stacks: list[str], findings: list[Finding]) -> list[Json]:
    # several services may write to one volume
    data = {
        (each.service.spec.labels.get(NAMESPACE_LABEL), each.name, each.node_id): each
        for each in sorted(with_backups(view), key=lambda each: (each.gap != OPTED_OUT, each.saved_at_ns))
    }
    heads = heads_by_stack(view)
    return [
        {
            "Name": stack,
            **_state_view(view, stack, findings),
            "Addresses": list(stack_addresses(view, stack)),
            "Deployments": [head_view(head) for head in reversed(heads.get(stack, []))],
            "Data": [_data_view(view, item) for (owner, _, _), item in data.items() if owner == stack],
        }
        for stack in stacks
    ]


def _state_view(view: View, stack: str, findings: list[Finding]) -> Json:
    live = live_release(view, stack)
    found = application(view, stack, live.members, findings)
    return {
        "Health": found.health,
        "Live": live.number,
        "PartlyLive": [each.number for each in live.partly_live],
        "ChangedByHand": found.changed_by_hand,
        "RemovedByHand": found.removed_by_hand,
    }


def _data_view(view: View, item: DataItem) -> Json:
    return {
        "Name": item.name,
        "Node": node_name(view.node(item.node_id), item.node_id),
        "NeedsBackup": item.gap != OPTED_OUT,
        "LastBackup": format_time(item.saved_at_ns) if item.saved_at_ns and not item.gap else None,
    }


async def list_runs(request: web.Request) -> web.Response:
    """Return the next run of a service, and those whose tasks are kept."""
    view, service = await read_object(request, find_service)
    wall_ns = require_manager(request).store.clock.wall_ns()
    time = next_run_time(service, wall_ns)
    runs = [
        {
            "Outcome": each.outcome,
            "Began": format_time(each.began_ns),
            "Ended": None if each.outcome == RUNNING else format_time(each.changed_ns),
            "TaskID": each.task_id,
        }
        for each in runs_of(view, service)
    ]
    next_text = format_time(int(time.timestamp()) * SECOND_NS) if time is not None else None
    return json_response({"Next": next_text, "Runs": runs, "Text": runs_text(view, service, wall_ns)})


async def show_role(request: web.Request) -> web.Response:
    scope = request.get(TOKEN_SCOPE)
    return json_response({"Role": (ADMIN if scope is None else scope.token.role).name.lower()})


ROUTES = (
    Route("GET", "/shoal/applications", list_applications, VIEW),
    Route("GET", "/shoal/services/{id}/runs", list_runs, VIEW),
    Route("GET", "/shoal/role", show_role, VIEW),
)
