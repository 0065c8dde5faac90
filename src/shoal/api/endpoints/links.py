"""The links between nodes. An extension of Docker's API. The nodes measure them, and are asked for each request."""

from __future__ import annotations

from aiohttp import web

from shoal.api.node_queries import query_nodes
from shoal.api.requests import read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.networks.keys import is_encrypted
from shoal.core.paths.links import Link, links_of
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json
from shoal.manager.lookup import find_node, ingress_network
from shoal.model.objects import node_name
from shoal.model.status.paths import ReadPaths
from shoal.model.tokens import ADMIN

RESPONSE_TIMEOUT_SECONDS = 5.0
MAX_NODES_ASKED = 100


async def list_links(request: web.Request) -> web.Response:
    """Return all links, or those of the nodes named by `node`."""
    view = await read_view(request)
    nodes = list(view.nodes())
    named = [find_node(view, reference) for reference in request.query.getall("node", ())] or nodes
    if len(named) > MAX_NODES_ASKED:
        raise InvalidArgument(f"node: in a swarm of this size, name between 1 and {MAX_NODES_ASKED} nodes")
    # the other ends know about a node that doesn't answer
    asked = nodes if len(nodes) <= MAX_NODES_ASKED else named
    remote = require_manager(request).remote_containers
    answers = await query_nodes(asked, lambda node_id: remote.request(node_id, ReadPaths()), RESPONSE_TIMEOUT_SECONDS)
    measured = {node.number: answers[node.id].paths for node in asked if node.id in answers}
    mesh = ingress_network(view)
    links = links_of(nodes, measured, is_mesh_encrypted=mesh is not None and is_encrypted(mesh))
    named_ids = {node.id for node in named}
    return json_response([_link_view(link) for link in links if any(end.id in named_ids for end in link.ends)])


def _link_view(link: Link) -> Json:
    return {
        "Nodes": [node_name(end, end.id) for end in link.ends],
        "NodeIDs": [end.id for end in link.ends],
        "Encrypted": link.is_encrypted,
        "State": link.state,
        "RoundTripMilliseconds": link.round_trip_ms,
        "LossPercent": link.loss_percent,
        "MTU": link.mtu_bytes,
        "Blips": link.blips,
    }


ROUTES = (Route("GET", "/shoal/nodes/links", list_links, ADMIN),)
