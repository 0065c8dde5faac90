"""`/nodes`: the nodes of the swarm."""

from __future__ import annotations

from aiohttp import web

from shoal.api.filters import Filters, matches_prefix, matches_swarm_labels, parse_filters
from shoal.api.requests import (
    STALE,
    actor_of,
    flag,
    read_body,
    read_object,
    read_view,
    require_manager,
    up_to_date_control,
    version_number,
)
from shoal.api.responses import empty_response, json_response, list_response
from shoal.api.routing import Route, Scope
from shoal.api.views.node import node_view
from shoal.core.cluster.without_leader import as_known_without_leader
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json
from shoal.manager.lookup import find_node
from shoal.model.objects import Node
from shoal.model.specs import NodeSpec
from shoal.model.states import Role
from shoal.model.tokens import ADMIN, VIEW

FILTERS = frozenset({"id", "name", "label", "node.label", "role", "membership"})
MEMBERSHIPS = frozenset({"accepted", "pending"})


async def list_nodes(request: web.Request) -> web.Response:
    """List nodes, in Docker's shape unless the client asks for their versions of Shoal."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    _check_values(filters)
    view = await read_view(request)
    nodes = sorted((node for node in view.find(Node) if _passes(node, filters)), key=lambda node: node.id)
    views = [_view(request, node) for node in nodes]
    if flag(request, "shoal-version"):
        for node, shown in zip(nodes, views, strict=True):
            shown["Description"]["Engine"]["ShoalVersion"] = node.description.shoal_version
    return await list_response(views)


def _check_values(filters: Filters) -> None:
    for role in filter(None, filters.get("role", ())):
        if role.lower() not in set(Role):
            raise InvalidArgument(f"Invalid role filter: '{role}'")
    for membership in filter(None, filters.get("membership", ())):
        if membership.lower() not in MEMBERSHIPS:
            raise InvalidArgument(f"Invalid membership filter: '{membership}'")


def _passes(node: Node, filters: Filters) -> bool:
    roles = [role.lower() for role in filters.get("role", ()) if role]
    memberships = [membership.lower() for membership in filters.get("membership", ()) if membership]
    return (
        matches_prefix(node.id, filters.get("id", ()))
        and matches_prefix(node.description.hostname, filters.get("name", ()))
        and matches_swarm_labels(node.description.engine_labels, filters.get("label", ()))
        and matches_swarm_labels(node.spec.labels, filters.get("node.label", ()))
        and (not roles or node.spec.role in roles)
        # nodes are stored only after they have been accepted
        and (not memberships or "accepted" in memberships)
    )


def _view(request: web.Request, node: Node) -> Json:
    manager = require_manager(request)
    if request.get(STALE):
        node = as_known_without_leader(node, is_heard=manager.hears_from(node.id))
    if node.manager_status is None:
        return node_view(node)
    return node_view(node, is_leader=node.id == manager.leader_node_id, reachability=manager.reachability(node.id))


async def inspect(request: web.Request) -> web.Response:
    _, node = await read_object(request, find_node)
    return json_response(_view(request, node))


async def update(request: web.Request) -> web.Response:
    """Replace a node's spec."""
    spec = await read_body(request, NodeSpec)
    version = version_number(request, "node")
    control = await up_to_date_control(request)
    await control.update_node(request.match_info["id"], version, spec, actor_of(request))
    return empty_response()


async def remove(request: web.Request) -> web.Response:
    control = await up_to_date_control(request)
    await control.remove_node(request.match_info["id"], flag(request, "force"), actor_of(request))
    return empty_response()


ROUTES = (
    Route("GET", "/nodes", list_nodes, VIEW),
    Route("GET", "/nodes/{id}", inspect, VIEW),
    Route("DELETE", "/nodes/{id}", remove, ADMIN, Scope.LEADER),
    Route("POST", "/nodes/{id}/update", update, ADMIN, Scope.LEADER),
)
