"""What a swarm would survive: its quorums, and the loss or restart of each host. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import flag, read_object, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.task import shown_texts
from shoal.core.cluster.restarts import plan_grant
from shoal.core.data.standby.findings import Protection, protection_of
from shoal.core.data.standby.leases import unprepared_for_restart
from shoal.core.data.volumes.moves.groups import Groups
from shoal.core.floating_address.job import holder_of
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_majority, has_members, ready_members, reason_to_keep_any
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import PRIMARY
from shoal.core.status.host_failures import host_failures
from shoal.core.status.planned import is_maintained
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS, format_time
from shoal.manager.lookup import find_node
from shoal.model.objects import Service, node_name
from shoal.model.tokens import ADMIN, VIEW
from shoal.store.store import Planned
from shoal.store.view import View


async def members(request: web.Request) -> web.Response:
    view = await read_view(request)
    return json_response([_members_view(view, service) for service in view.services() if has_members(service)])


def _members_view(view: View, service: Service) -> Json:
    name, primary = service.spec.name, primary_of(view, service.id)
    absent = (task for task in view.tasks_of_service(service.id) if task.is_wanted and not task.is_ready)
    return {
        "Service": name,
        "Replicas": wanted_replicas(service),
        "Ready": len(ready_members(view, service)),
        "Primary": node_name(view.node(primary.node_id), primary.node_id) if primary is not None else None,
        "Serves": has_majority(view, service) and (primary is not None or not PRIMARY.is_set(service.spec.labels)),
        "Waits": [f"{name}.{task.slot}: {shown_texts(task)[1] or task.status.state.word}" for task in absent],
    }


async def failures(request: web.Request) -> web.Response:
    view = await read_view(request)
    groups = Groups(view)
    holder_id, now_ns = holder_of(view).node_id, require_manager(request).store.clock.now_ns()
    return json_response(
        [
            {
                "NodeID": each.node.id,
                "Hostname": node_name(each.node, each.node.id),
                "HoldsAddress": each.node.id == holder_id,
                "CostsMajority": each.costs_majority,
                "StrandsVisitors": each.strands_visitors,
                "Stops": [{"Service": name, "Reason": reason} for name, reason in sorted(each.stops.items())],
                "Loses": [
                    {
                        "Service": item.service.spec.name,
                        "Data": item.name,
                        "LastBackup": format_time(item.saved_at_ns) if item.saved_at_ns else None,
                        "Standby": _protection_view(protection_of(view, groups, item.name, item.node_id, now_ns)),
                    }
                    for item in each.loses
                ],
            }
            for each in host_failures(view, now_ns)
        ]
    )


def _protection_view(protection: Protection | None) -> Json | None:
    if protection is None:
        return None
    return {
        "Node": protection.standby,
        "LostSeconds": round(protection.lost_ns / SECOND_NS),
        "Obstacle": protection.obstacle,
        "IsAutomatic": protection.is_automatic,
        "WhyManual": protection.why_manual,
    }


async def prepare_restart(request: web.Request) -> web.Response:
    """Move the floating address off a node, and say what a restart of its daemon, or a `reboot`, has to wait for."""
    view, node = await read_object(request, find_node)
    reason = reason_to_keep_any(view, view.tasks_of_node(node.id))
    if not reason and flag(request, "reboot") and is_maintained(view):
        reason = "data is being backed up, moved or restored, or another host is shutting down"
    if not reason and require_manager(request).leader.floating_address.hand_over(node.id):
        reason = "the floating address moves to another node"
    if not reason and not flag(request, "reboot"):
        await grant_restart(request)
        reason = unprepared_for_restart(require_manager(request).store.view)
    return json_response({"WaitsFor": reason})


async def grant_restart(request: web.Request) -> web.Response:
    """Let a node's daemon stay away for two minutes from now on."""
    _, node = await read_object(request, find_node)
    store = require_manager(request).store
    await store.update_with_retries(lambda view: Planned(plan_grant(view, node.id, store.clock.now_ns()), None))
    return empty_response()


ROUTES = (
    Route("GET", "/shoal/members", members, VIEW),
    Route("GET", "/shoal/host-failures", failures, ADMIN),
    Route("POST", "/shoal/nodes/{id}/prepare-restart", prepare_restart, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/grant-restart", grant_restart, ADMIN, Scope.LEADER),
)
