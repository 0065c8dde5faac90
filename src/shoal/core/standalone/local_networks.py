"""Networks of a single node (`docker network create NAME`): subnets, and attachments of standalone containers. Pure.

The node treats such a network as an overlay without a VXLAN: a bridge in a namespace of its own, with name resolution.
"""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from typing import TypeVar

from shoal.core.allocate.attachments import choose_addresses
from shoal.core.allocate.subnets import allocate_network, free_subnet, overlapping, unique_local_subnet
from shoal.core.networks.bridge_options import HAS_IPV4, HAS_IPV6, ROUTERS, bridge_options, switch
from shoal.core.networks.kinds import (
    BRIDGE_DRIVER,
    IPVLAN_DRIVER,
    IPVLAN_MODE_OPTION,
    LINK_DRIVERS,
    has_own_addresses,
    is_internal,
    is_plugin,
    local_options,
)
from shoal.core.networks.validate import check_local_network
from shoal.errors import Forbidden, NotFound, Unavailable
from shoal.lib.addresses import version_of
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.model.base import replace
from shoal.model.containers.standalone import LOCAL_PREFIX
from shoal.model.netstate import GatewayNetwork, Overlay, OverlayEndpoint, OverlayService, OverlayUpdate
from shoal.model.network_defaults import AddressPool
from shoal.model.node_port import AttachCall, AttachResponse
from shoal.model.objects import Cluster, Meta, Network
from shoal.model.specs import IPAMPool, NetworkSpec

# as in Docker, whose default bridges use the range before this
POOLS = tuple(f"172.{number}.0.0/16" for number in range(19, 32))
SUBNET_SIZE = 16
# used when those are exhausted
SMALL_POOL = "192.168.0.0/16"
SMALL_SUBNET_SIZE = 20
# of a pool for IPv6 that are tried
MAX_SUBNETS = 4096
# of the IPv6 subnets that are chosen for networks
UNIQUE_LOCAL_BITS = 64


def with_defaults(spec: NetworkSpec, options: Mapping[str, str]) -> NetworkSpec:
    """Return a spec with the node's default driver options. What was asked for takes precedence.

    Options can also say which versions of IP a network has. As in Docker, they aren't shown if the request said it.
    """
    if spec.config_only or (spec.config_from is not None and spec.config_from.network):
        return spec
    requested = {HAS_IPV4} if spec.enable_ipv4 is not None else set()
    requested |= {HAS_IPV6} if spec.enable_ipv6 else set()
    merged = {name: value for name, value in {**options, **spec.options}.items() if name not in requested}
    enable_ipv4 = switch(merged, HAS_IPV4) if spec.enable_ipv4 is None else spec.enable_ipv4
    return replace(
        spec, options=merged, enable_ipv4=enable_ipv4, enable_ipv6=spec.enable_ipv6 or bool(switch(merged, HAS_IPV6))
    )


def make_local_network(
    network_id: str,
    spec: NetworkSpec,
    others: Iterable[Network],
    host_subnets: Iterable[str],
    now_ns: int,
    pools: Sequence[AddressPool] = (),
) -> Network:
    """Return a network with its subnets and gateways.

    Args:
        network_id: id of the new network.
        spec: the validated spec.
        others: the existing networks; no subnet may overlap theirs.
        host_subnets: subnets the host has routes to, avoided unless a subnet is requested.
        now_ns: the time of creation.
        pools: addresses for networks without a requested subnet; empty: as in Docker.

    Raises:
        Forbidden: a requested subnet belongs to another network.
        Unavailable: no subnet is free.
    """
    # the subnet of a macvlan is that of a physical network, which several of them may share
    known = [
        each
        for each in others
        if {spec.driver, each.spec.driver} - set(LINK_DRIVERS) and not any(map(_is_everything, each.subnets))
    ]
    network = Network(id=network_id, spec=spec, meta=Meta(created_at_ns=now_ns, updated_at_ns=now_ns))
    if not has_own_addresses(spec):
        return _with_given_subnets(network, known)
    ipv4_pools = (pool for pool in pools if ":" not in pool.base)
    ranges: list[tuple[tuple[str, ...], int]] = [((pool.base,), pool.size) for pool in ipv4_pools]
    ranges = ranges or [(POOLS, SUBNET_SIZE), ((SMALL_POOL,), SMALL_SUBNET_SIZE)]
    if not spec.config_only:
        spec = _with_chosen_subnets(network_id, spec, known, host_subnets, ranges)
    _refuse_overlap(spec, known)
    if not any(pool.subnet and ":" not in pool.subnet for pool in spec.ipam.config):
        known.append(Network(id="", spec=NetworkSpec(name="of the host"), subnets=tuple(host_subnets)))
    network = replace(network, spec=spec)
    if spec.config_only:
        return network
    allocated = _first(ranges, lambda cluster: allocate_network(network, known, cluster))
    if not any(":" in pool.subnet for pool in spec.ipam.config):
        allocated = _from_ipv6_pool(allocated, known, [pool for pool in pools if ":" in pool.base])
    without_gateway = bridge_options(spec.options).without_gateway if spec.driver == BRIDGE_DRIVER else ()
    if spec.driver == IPVLAN_DRIVER and spec.options.get(IPVLAN_MODE_OPTION) in ("l3", "l3s"):
        # everything goes to the interface, so no address is set aside unless it was asked for
        without_gateway = frozenset({4, 6} - {version_of(pool.gateway) for pool in spec.ipam.config if pool.gateway})
    return replace(without_gateways(allocated, without_gateway), vni=0)


def taken_subnets(network: Network) -> tuple[str, ...]:
    """Return the IPv4 subnets of a node's own network, which the swarm's networks should avoid."""
    return tuple(each for each in network.subnets if ":" not in each and not _is_everything(each))


def _is_everything(subnet: str) -> bool:
    """Whether a subnet only says that addresses are a plugin's business."""
    return subnet.endswith("/0")


def _refuse_overlap(spec: NetworkSpec, others: Sequence[Network]) -> None:
    for pool in spec.ipam.config:
        other = overlapping(pool.subnet, others) if pool.subnet else None
        if other is not None:
            raise Forbidden(
                f"invalid pool request: Pool overlaps with other one on this address space: {pool.subnet} and "
                f"{', '.join(other.subnets)} of network {other.spec.name}; choose another --subnet"
            )


def _with_given_subnets(network: Network, others: Sequence[Network]) -> Network:
    """Return a network with the subnets and gateways that a plugin has chosen. Raises Forbidden."""
    pools = network.spec.ipam.config
    if network.spec.driver == BRIDGE_DRIVER:
        # the host has one route to each subnet
        _refuse_overlap(network.spec, others)
    return replace(
        network, subnets=tuple(pool.subnet for pool in pools), gateways=tuple(pool.gateway for pool in pools)
    )


def without_gateways(network: Network, versions: Container[int]) -> Network:
    """Return a network that has no gateway for some versions of IP."""
    gateways = ("" if version_of(each) in versions else each for each in network.gateways)
    return replace(network, gateways=tuple(gateways))


def direct_versions(network: Network) -> tuple[int, ...]:
    """Return the versions of IP for which a network's containers publish ports at their own addresses only."""
    versions = bridge_options(network.spec.options).direct_versions if network.spec.driver == BRIDGE_DRIVER else ()
    present = {version_of(subnet) for subnet in network.subnets}
    # the mode for a version that the network lacks means nothing
    return (4, 6) if present <= set(versions) else tuple(sorted(present & set(versions)))


Result = TypeVar("Result")


def _from_ipv6_pool(network: Network, others: Iterable[Network], pools: Sequence[AddressPool]) -> Network:
    """Return a network with the first free IPv6 subnet of the pools, unchanged if it needs none or none is free."""
    known = list(others)
    subnets = (
        subnet
        for pool in pools
        for subnet in itertools.islice(ipaddress.IPv6Network(pool.base).subnets(new_prefix=pool.size), MAX_SUBNETS)
    )
    free = next((subnet for subnet in subnets if overlapping(str(subnet), known) is None), None)
    if free is None:
        return network
    are_ipv6 = [":" in subnet for subnet in network.subnets]
    return replace(
        network,
        subnets=tuple(str(free) if new else old for new, old in zip(are_ipv6, network.subnets, strict=True)),
        gateways=tuple(str(free[1]) if new else old for new, old in zip(are_ipv6, network.gateways, strict=True)),
    )


def _first(ranges: Sequence[tuple[tuple[str, ...], int]], choose: Callable[[Cluster], Result]) -> Result:
    """Return the result for the first ranges with a free subnet. Raises Unavailable."""
    for bases, size in ranges[:-1]:
        with contextlib.suppress(Unavailable):
            return choose(Cluster(id="", default_address_pool=bases, subnet_size=size))
    bases, size = ranges[-1]
    return choose(Cluster(id="", default_address_pool=bases, subnet_size=size))


def _with_chosen_subnets(
    network_id: str,
    spec: NetworkSpec,
    others: Sequence[Network],
    host_subnets: Iterable[str],
    ranges: Sequence[tuple[tuple[str, ...], int]],
) -> NetworkSpec:
    """Return a spec with subnets in place of those that only say a size (`--subnet 0.0.0.0/24`, `--subnet ::/120`)."""
    taken = [*others, Network(id="", spec=NetworkSpec(name="of the host"), subnets=tuple(host_subnets))]
    made = []
    for pool in spec.ipam.config:
        # as in Docker, subnets of a version of IP that the network doesn't have mean nothing
        if pool.subnet and not (spec.enable_ipv6 if ":" in pool.subnet else spec.enable_ipv4 is not False):
            continue
        start, _, bits = pool.subnet.partition("/")
        if start == "0.0.0.0" and int(bits) > 0:  # noqa: S104 - compared, not listened on
            sized = [(bases, int(bits)) for bases, _ in ranges]
            pool = replace(pool, subnet=_first(sized, lambda cluster: free_subnet(taken, cluster)))
        elif start == "::" and int(bits) >= UNIQUE_LOCAL_BITS:
            pool = replace(pool, subnet=f"{unique_local_subnet(network_id).partition('/')[0]}/{bits}")
        made.append(pool)
    return replace(spec, ipam=replace(spec.ipam, config=tuple(made)))


def with_configuration(spec: NetworkSpec, networks: Iterable[Network]) -> NetworkSpec:
    """Return the spec of a network, completed from the configuration network it names, if any.

    Raises:
        NotFound: this node has no such configuration network.
        InvalidArgument, Forbidden, Unimplemented: the combination is invalid.
    """
    if spec.config_from is None:
        return spec
    name = spec.config_from.network
    held = next((each.spec for each in networks if each.spec.config_only and each.spec.name == name), None)
    if held is None:
        raise NotFound(
            f'configuration network "{name}" does not exist on this node: create it there '
            f"(docker network create --config-only … {name})"
        )
    spec = replace(spec, enable_ipv6=held.enable_ipv6, labels=held.labels, ipam=held.ipam, options=held.options)
    check_local_network(spec)
    return spec


def refuse_shared_parent(spec: NetworkSpec, networks: Iterable[Network]) -> None:
    """Reject a macvlan if it, or another one on the same parent, uses passthru mode. Raises Forbidden.

    A parent can't have both macvlans and ipvlans, either.
    """
    options = local_options(spec)
    for other in networks if options.parent else ():
        theirs = local_options(other.spec)
        is_shared = "passthru" not in (options.mode, theirs.mode) and bool(options.flag) == bool(theirs.flag)
        if theirs.parent == options.parent and not is_shared:
            raise Forbidden(f"network {other.spec.name} is already using parent interface {options.parent}")


def refuse_same_bridge(spec: NetworkSpec, networks: Iterable[Network]) -> None:
    """Reject a name for the node's interface on a network that it has on another one. Raises Forbidden."""
    name = bridge_options(spec.options).host_link if spec.driver == BRIDGE_DRIVER else ""
    for other in networks if name else ():
        if other.spec.driver == BRIDGE_DRIVER and bridge_options(other.spec.options).host_link == name:
            raise Forbidden(f"conflict with network {other.id} ({other.spec.name}): networks have same bridge name")


def shares_addresses(network: Network, other: Network) -> bool:
    """Whether an address that is in use on one network isn't free on the other."""
    are_links = {network.spec.driver, other.spec.driver} <= set(LINK_DRIVERS)
    return network.id == other.id or (are_links and any(overlapping(each, (other,)) for each in network.subnets))


def place_container(
    network: Network, call: AttachCall, held: Iterable[OverlayService], task_id: str = "", names: tuple[str, ...] = ()
) -> tuple[AttachResponse, OverlayService]:
    """Return the attachment for a container: its names, and its addresses unless a plugin chooses them.

    Args:
        network: the network.
        call: the request.
        held: the containers already attached.
        task_id: id of the attachment in the swarm; empty for a network of this node alone.
        names: names of the service it belongs to.

    Raises:
        InvalidArgument, Conflict: a requested address is invalid or in use, or none is free.
    """
    used = {
        address.partition("/")[0]
        for service in held
        for endpoint in service.endpoints
        for address in endpoint.addresses
    }
    # as in Docker, the lowest free ones. Caches needn't forget a former owner, as the MAC follows from the address.
    addresses = choose_addresses(network, call.addresses, used, "") if has_own_addresses(network.spec) else ()
    if call.without_ipv6:
        addresses = tuple(address for address in addresses if ":" not in address) or addresses
    return container_at(network, call, addresses, task_id, names)


def container_at(
    network: Network, call: AttachCall, addresses: tuple[str, ...], task_id: str = "", names: tuple[str, ...] = ()
) -> tuple[AttachResponse, OverlayService]:
    """Return the attachment for a container with these addresses (CIDR). The rest is as for `place_container`."""
    task_id = task_id or f"{LOCAL_PREFIX}{network.id[:SHORT_ID_LENGTH]}-{call.container_id[:SHORT_ID_LENGTH]}"
    aliases = (call.container_id[:SHORT_ID_LENGTH], *call.aliases) if call.container_id else call.aliases
    return attach_response(network, task_id, addresses), service_of(task_id, call.name, addresses, aliases, names)


def attach_response(network: Network, task_id: str, addresses: tuple[str, ...]) -> AttachResponse:
    """Return the answer that describes an attachment to its container."""
    return AttachResponse(
        task_id=task_id,
        network_id=network.id,
        network_name=network.spec.name,
        addresses=addresses,
        internal=is_internal(network.spec),
        driver=network.spec.driver,
    )


def service_of(
    task_id: str, name: str, addresses: tuple[str, ...], aliases: tuple[str, ...], names: tuple[str, ...] = ()
) -> OverlayService:
    """Return a container as the network state describes it. `names`: names of the service it belongs to."""
    endpoint = OverlayEndpoint(
        task_id=task_id,
        name=name,
        addresses=tuple(address.partition("/")[0] for address in addresses),
        node_number=0,
        aliases=aliases,
        serving=True,
    )
    return OverlayService(service_id=task_id, names=names, endpoints=(endpoint,))


def service_names(service_name: str, aliases: Iterable[str]) -> tuple[str, ...]:
    """Return the names shared by all tasks of a service on a node-local network."""
    return tuple(dict.fromkeys((service_name, *aliases)))


def addresses_of(network: Network, service: OverlayService) -> tuple[str, ...]:
    """Return the addresses of an attachment (CIDR)."""
    bits = {":" in subnet: subnet.partition("/")[2] for subnet in network.subnets}
    return tuple(f"{address}/{bits[':' in address]}" for each in service.endpoints for address in each.addresses)


def gateway_network(network: Network) -> GatewayNetwork:
    """Return the requested settings of the network that gives containers egress."""
    pool = network.spec.ipam.config[0] if network.spec.ipam.config else IPAMPool()
    return GatewayNetwork(
        subnet=pool.subnet,
        address_range=pool.ip_range,
        gateway=network.gateways[0] if pool.subnet else "",
        reserved=tuple(pool.auxiliary_addresses.values()),
        mtu_bytes=local_options(network.spec).mtu_bytes,
    )


def update_of(
    network: Network, services: Iterable[OverlayService], allows_direct_routing: bool = False
) -> OverlayUpdate:
    """Return the complete state of a network for the node's network layer."""
    reserved = [pool.auxiliary_addresses for pool in network.spec.ipam.config]
    routers = tuple(names[name] for names in reserved for name in ROUTERS.values() if name in names)
    is_open_ended = any(map(_is_everything, network.subnets))
    options = local_options(network.spec)
    has_host = network.spec.driver == BRIDGE_DRIVER
    bridge = bridge_options(network.spec.options if has_host else {})
    overlay = Overlay(
        network_id=network.id,
        name=network.spec.name,
        vni=0,
        subnets=() if is_open_ended else network.subnets,
        gateways=() if is_open_ended else network.gateways,
        mtu_bytes=options.mtu_bytes,
        internal=is_internal(network.spec),
        parent=options.parent,
        mode=options.mode,
        flag=options.flag,
        is_isolating=bridge.is_isolating,
        has_host=has_host,
        host_link=bridge.host_link,
        interface_prefix=bridge.interface_prefix,
        source_address=bridge.source_address,
        routed_versions=bridge.routed_versions,
        unprotected_versions=bridge.unprotected_versions,
        allows_direct_routing=allows_direct_routing and has_host,
        trusted_interfaces=bridge.trusted_interfaces,
        routers=routers if has_host else (),
        plugin=network.spec.driver if is_plugin(network.spec.driver) else "",
    )
    return OverlayUpdate(overlay=overlay, complete=True, services=tuple(services))
