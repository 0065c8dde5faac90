"""`/networks`: the leader writes the swarm's networks, each node its own."""

from __future__ import annotations

import json
from collections.abc import Callable
from http import HTTPStatus

from aiohttp import web

from shoal.api.context import CONTEXT, ApiContext
from shoal.api.filters import (
    Filters,
    matches_labels,
    parse_boolean,
    parse_filters,
    parse_until,
    passes_labels,
    pattern_filter,
)
from shoal.api.forwarding import run_on_leader
from shoal.api.requests import (
    IS_FORWARDED,
    NOT_IN_SWARM,
    actor_of,
    flag,
    read_body,
    read_view,
    require_manager,
    up_to_date_control,
)
from shoal.api.responses import empty_response, json_response, list_response
from shoal.api.routing import Route, api_version
from shoal.api.views.network import (
    addresses_in_use,
    addresses_on,
    joined_peers_view,
    joined_view,
    local_network_views,
    local_view,
    mesh_views,
    network_view,
    peers_view,
    status_view,
    verbose_view,
    with_containers,
)
from shoal.core.networks.kinds import GATEWAY_NAME, NO_DRIVER, OVERLAY_DRIVER, PREDEFINED, is_plugin
from shoal.core.standalone.local_networks import shares_addresses
from shoal.core.standalone.request_network import endpoint_request
from shoal.errors import Forbidden, InvalidArgument, NameConflict, NotFound, NotLeader, Unimplemented
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.containers.requests import ConnectRequest, DisconnectRequest, EndpointSettings
from shoal.model.containers.standalone import BRIDGE
from shoal.model.objects import Network
from shoal.model.specs import NetworkSpec
from shoal.model.states import LocalNodeState
from shoal.model.tokens import ADMIN, DEPLOY, VIEW

FILTERS = frozenset({"id", "name", "driver", "scope", "type", "label", "dangling"})
SHOWS_STATUS_SINCE = (1, 52)
CHOOSES_IPV4_SINCE = (1, 48)
PRUNE_FILTERS = frozenset({"label", "label!", "until"})
BUILTIN = frozenset({"bridge", "host", "none"})


async def _networks(request: web.Request) -> list[Json]:
    """Return the swarm's networks (on a manager), followed by this node's own.

    A worker knows those that its tasks use.
    """
    context = request.app[CONTEXT]
    found: list[Json] = []
    if context.manager() is not None:
        view = await read_view(request)
        found += [network_view(network) for network in sorted(view.find(Network), key=lambda each: each.id)]
    containers = context.engine.list()
    if context.manager() is None:
        found += [joined_view(overlay, containers) for overlay in context.swarm_networks()]
        # an ordinary network may have its name
        found += [mesh for mesh in mesh_views(containers) if all(mesh["Id"] != each["Id"] for each in found)]
    known = {network["Id"] for network in found}
    own = (network for network in context.local_networks.list() if network.id not in known)
    found += [local_view(network, containers) for network in own]
    host, in_swarm = context.report.host(), context.swarm.local_state() == LocalNodeState.ACTIVE
    is_made = any(network["Name"] == GATEWAY_NAME for network in found)
    # the predefined bridge may be a network of its own
    made = {network["Id"] for network in found}
    found += [
        network
        for network in local_network_views(host.daemon_id, host.egress, containers)
        if network["Id"] not in made
        and (network["Name"] != GATEWAY_NAME or (in_swarm and not is_made))
        and (network["Name"] != BRIDGE or host.has_bridge)
    ]
    return found


async def list_networks(request: web.Request) -> web.Response:
    filters = parse_filters(request.query.get("filters"), FILTERS)
    for kind in filters.get("type", ()):
        if kind not in ("builtin", "custom"):
            raise InvalidArgument(f"invalid filter: 'type'='{kind}'")
    dangling = parse_boolean(filters.get("dangling", ()), "dangling")
    has_name, has_id = pattern_filter(filters, "name"), pattern_filter(filters, "id")
    found = [
        network
        for network in await _networks(request)
        if has_name(network["Name"])
        and has_id(network["Id"])
        and _passes(network, filters)
        and (dangling is None or dangling != _is_in_use(request.app[CONTEXT], network))
    ]
    return await list_response(found)


def _is_in_use(context: ApiContext, network: Json) -> bool:
    """Return whether a network is the node's or the swarm's own, or has a container or service on it."""
    if network["Name"] in (*BUILTIN, GATEWAY_NAME) or network["Ingress"] or network["Containers"]:
        return True
    manager = context.manager()
    if manager is None or network["Scope"] != "swarm":
        # a worker knows only those networks of the swarm that it uses
        return bool(network["Scope"] == "swarm")
    view = manager.store.view
    return any(view.services_on(network["Id"])) or any(addresses_on(view, network["Id"]))


def _passes(network: Json, filters: Filters) -> bool:
    kind = "builtin" if network["Name"] in BUILTIN else "custom"
    equals = (
        ("driver", network["Driver"]),
        ("scope", network["Scope"]),
        ("type", kind),
    )
    if any(value not in filters[key] for key, value in equals if key in filters):
        return False
    return matches_labels(network["Labels"] or {}, filters.get("label", ()))


async def inspect(request: web.Request) -> web.Response:
    """Return a network by id, name or unique id prefix."""
    reference, scope = request.match_info["id"], request.query.get("scope", "")
    network = await _find(request, reference, scope)
    context = request.app[CONTEXT]
    containers = (network["Containers"] or {}).values()
    addresses = [address for each in containers for address in (each["IPv4Address"], each["IPv6Address"])]
    own = context.local_networks.find(network["Id"])
    if own is not None:
        sharing = (each for each in context.local_networks.list() if shares_addresses(own, each))
        addresses += addresses_in_use(sharing, context.engine.list())
    # workers don't know all containers of such a network
    is_known = network["Scope"] == "local"
    if network["Scope"] == "swarm" and network["Id"] not in PREDEFINED:
        manager = context.manager()
        if manager is not None:
            is_known, addresses = True, list(addresses_on(manager.store.view, network["Id"]))
        network = await _with_usage(request, network, flag(request, "verbose"))
    if is_known and network["Driver"] not in ("host", NO_DRIVER) and api_version(request) >= SHOWS_STATUS_SINCE:
        network = {**network, "Status": status_view(network, addresses)}
    return json_response(network)


async def _with_usage(request: web.Request, network: Json, verbose: bool) -> Json:
    """Add the network's peers and its containers on this node, and with `verbose` its services."""
    context = request.app[CONTEXT]
    if context.manager() is None:
        peers = context.network_peers(None if network["Ingress"] else network["Id"])
        return _with_peers(network, joined_peers_view(peers))
    view = await read_view(request)
    stored = view.get(Network, network["Id"])
    if stored is None:
        return network
    network = with_containers(network, view, context.node_id)
    copy = next((each for each in context.local_networks.list() if each.id == stored.id), None)
    if copy is not None:
        # this node's own copy of the network shows its subnets and containers here
        network = local_view(copy, context.engine.list())
    network = _with_peers(network, peers_view(stored, view))
    return {**network, **verbose_view(stored, view)} if verbose else network


def _with_peers(network: Json, peers: list[Json]) -> Json:
    """Docker omits the field where there are none, and networks of other drivers have none."""
    return {**network, "Peers": peers} if peers and network["Driver"] == OVERLAY_DRIVER else network


async def _find(request: web.Request, reference: str, scope: str) -> Json:
    """Return the network that a reference names.

    If a network of this node and one of the swarm share a name, the name means the swarm's, which services and stacks
    can
    use. The other one is found by its id.

    Raises:
        NotFound: no network matches.
        InvalidArgument: several match.
    """
    candidates = [network for network in await _networks(request) if not scope or network["Scope"] == scope]
    tests: tuple[tuple[str, Callable[[Json], bool]], ...] = (
        ("ID", lambda network: network["Id"] == reference),
        ("name", lambda network: network["Name"] == reference),
        ("ID prefix", lambda network: network["Id"].startswith(reference)),
    )
    for what, test in tests:
        matches = [network for network in candidates if test(network)]
        if what == "name" and len(matches) > 1:
            matches = [network for network in matches if network["Scope"] == "swarm"] or matches
        if len(matches) > 1:
            raise InvalidArgument(f"network {reference} is ambiguous ({len(matches)} matches found based on {what})")
        if matches:
            return matches[0]
    # These swarm-scoped networks exist on every node. Services refer to them by id; a bare name means the node's own
    # network.
    for predefined in PREDEFINED.values():
        if reference == predefined.id or (scope == "swarm" and reference == predefined.spec.name):
            return network_view(predefined)
    raise NotFound(f"network {reference} not found")


async def create(request: web.Request) -> web.StreamResponse:
    """Create a network and return its id. Overlay networks and those with scope `swarm` are created by the leader."""
    spec = await read_body(request, NetworkSpec)
    context = request.app[CONTEXT]
    if spec.scope == "swarm" and is_plugin(spec.driver):
        drivers = {plugin.name for plugin in context.report.describe_node().plugins if plugin.type == "Network"}
        if drivers & {spec.driver, f"{spec.driver}:latest"}:
            raise Unimplemented(f"plugin {spec.driver} is not supported in swarm mode: omit --scope, or use overlay")
    if not spec.config_only and (spec.driver == OVERLAY_DRIVER or spec.scope == "swarm"):
        return await run_on_leader(request, _create_in_swarm)
    manager = context.manager()
    if spec.name == GATEWAY_NAME and context.swarm.local_state() == LocalNodeState.ACTIVE:
        raise NameConflict(
            f"network with name {spec.name} already exists: every node of a swarm has it; to configure it yourself, "
            "create it before the node joins"
        )
    if manager is not None and any(network.spec.name == spec.name for network in manager.store.view.find(Network)):
        raise NameConflict(f"network with name {spec.name} already exists")
    if api_version(request) < CHOOSES_IPV4_SINCE:
        spec = replace(spec, enable_ipv4=None)
    network_id = await context.local_networks.create(spec)
    return json_response({"Id": network_id, "Warning": ""}, status=201)


async def _create_in_swarm(request: web.Request) -> web.Response:
    if request.app[CONTEXT].manager() is None:
        raise Forbidden(NOT_IN_SWARM)
    spec = await read_body(request, NetworkSpec)
    own = request.app[CONTEXT].local_networks.find(spec.name)
    if own is not None and own.spec.name == spec.name:
        raise NameConflict(f"network with name {spec.name} already exists")
    control = await up_to_date_control(request)
    network_id = await control.networks.create(spec, actor_of(request))
    return json_response({"Id": network_id, "Warning": ""}, status=201)


async def remove(request: web.Request) -> web.StreamResponse:
    """Remove an unused network."""
    reference, context = request.match_info["id"], request.app[CONTEXT]
    local = context.local_networks.find(reference)
    if local is None:
        return await run_on_leader(request, _remove_from_swarm)
    if reference == local.spec.name and context.manager() is not None:
        view = await read_view(request)
        other = view.by_name(Network, reference)
        if other is not None and other.spec.name == reference:
            raise InvalidArgument(
                f"network {reference} is ambiguous (2 matches found based on name): this node's network has the id "
                f"{local.id[:SHORT_ID_LENGTH]}, the swarm's has {other.id[:SHORT_ID_LENGTH]}"
            )
    if local.spec.name == GATEWAY_NAME and context.swarm.local_state() == LocalNodeState.ACTIVE:
        raise Forbidden(
            f"error while removing network: network {local.spec.name} id {local.id} has active endpoints: "
            "gateway_ingress-sbox; leave the swarm first"
        )
    await context.local_networks.remove(local)
    return empty_response(204)


async def _remove_from_swarm(request: web.Request) -> web.Response:
    network = await _find(request, request.match_info["id"], "")
    if network["Scope"] == "local":
        raise Forbidden(f"{network['Name']} is a pre-defined network and cannot be removed")
    await require_manager(request).control.networks.remove(network["Id"], actor_of(request))
    return empty_response(204)


async def connect(request: web.Request) -> web.Response:
    """Connect a standalone container of this node to a network."""
    body = await read_body(request, ConnectRequest)
    endpoint = endpoint_request(request.match_info["id"], body.endpoint_config or EndpointSettings(), "EndpointConfig")
    await request.app[CONTEXT].containers.connect(_container(body.container), endpoint)
    return empty_response(200)


async def disconnect(request: web.Request) -> web.Response:
    """Disconnect a standalone container of this node from a network."""
    body = await read_body(request, DisconnectRequest)
    await request.app[CONTEXT].containers.disconnect(_container(body.container), request.match_info["id"], body.force)
    return empty_response(200)


def _container(reference: str) -> str:
    if not reference:
        raise InvalidArgument("Container: give the container's id or name")
    return reference


async def prune(request: web.Request) -> web.Response:
    """Remove unused networks: this node's and, on a manager, the swarm's."""
    filters = parse_filters(request.query.get("filters"), PRUNE_FILTERS)
    context = request.app[CONTEXT]
    until_ns = parse_until(filters.get("until", ()), context.clock.now_ns())

    def is_wanted(network: Network) -> bool:
        return passes_labels(network.spec.labels, filters) and (
            until_ns is None or network.meta.created_at_ns <= until_ns
        )

    removed: list[str] = []
    manager = context.manager()
    if manager is not None and (manager.is_leader or request.app[IS_FORWARDED]):
        removed += await _prune_swarm(request, is_wanted)
    elif manager is not None:
        try:
            status, body = await context.fetch_from_leader(request)
            if status != HTTPStatus.OK:
                return web.Response(status=status, body=body, content_type="application/json")
            removed += json.loads(body)["NetworksDeleted"] or ()
        except NotLeader:
            # this manager was elected while the request waited
            removed += await _prune_swarm(request, is_wanted)
    if not request.app[IS_FORWARDED]:
        removed += await context.local_networks.prune(is_wanted)
    return json_response({"NetworksDeleted": removed or None})


async def _prune_swarm(request: web.Request, is_wanted: Callable[[Network], bool]) -> tuple[str, ...]:
    control = await up_to_date_control(request)
    return await control.networks.prune(is_wanted, actor_of(request))


ROUTES = (
    Route("GET", "/networks", list_networks, VIEW),
    Route("GET", "/networks/", list_networks, VIEW),
    Route("POST", "/networks/create", create, DEPLOY),
    Route("POST", "/networks/prune", prune, ADMIN),
    Route("GET", "/networks/{id}", inspect, VIEW),
    Route("POST", "/networks/{id}/connect", connect, ADMIN),
    Route("POST", "/networks/{id}/disconnect", disconnect, ADMIN),
    Route("DELETE", "/networks/{id}", remove, DEPLOY),
)
