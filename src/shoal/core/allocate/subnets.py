"""Subnets and VXLAN ids of overlay networks: as requested, otherwise the first free one."""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Collection, Iterable
from functools import lru_cache

from shoal.core.networks.kinds import LINK_DRIVERS, VNI_OPTION, is_internal, is_plugin, overlay_options
from shoal.errors import InvalidArgument, Unavailable
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network
from shoal.model.specs import IPAMPool

MAX_VNI = 2**24 - 1
# more than a swarm has subnets: each allocation looks at all of them, and parsing is most of that work
SUBNETS_REMEMBERED = 1 << 16
IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


def allocate_network(
    network: Network, others: Iterable[Network], cluster: Cluster, routed: Collection[str] = ()
) -> Network:
    """Return `network` with its subnets, gateways and VXLAN id.

    Args:
        network: a network with a validated spec and nothing allocated.
        others: all networks of the swarm.
        cluster: defines the address pools.
        routed: subnets (CIDR) that hosts of nodes have routes to, avoided unless a subnet is requested.

    Raises:
        InvalidArgument: a requested subnet or VXLAN id belongs to another network.
        Unavailable: the pools are exhausted.
    """
    known = tuple(others)
    pools = list(network.spec.ipam.config)
    if network.spec.enable_ipv4 is not False and not any(pool.subnet and _is_ipv4(pool.subnet) for pool in pools):
        pools = [IPAMPool(subnet=free_subnet(known, cluster, routed)), *(pool for pool in pools if pool.subnet)]
    if network.spec.enable_ipv6 and all(_is_ipv4(pool.subnet) for pool in pools):
        pools.append(IPAMPool(subnet=unique_local_subnet(network.id)))
    pools = [pool for pool in pools if pool.subnet]
    for pool in pools:
        _refuse_overlap(pool.subnet, known)
    is_isolated = is_internal(network.spec)
    # nobody has the gateway's address on such a network without a parent
    has_none = is_isolated and network.spec.driver in LINK_DRIVERS
    gateways = tuple(pool.gateway or ("" if has_none else _free_gateway(pool, is_isolated)) for pool in pools)
    vni = _vni(network, known, cluster.first_vni)
    return replace(network, subnets=tuple(pool.subnet for pool in pools), gateways=gateways, vni=vni)


def overlapping(subnet: str, others: Iterable[Network]) -> Network | None:
    """Return a network with a subnet that overlaps `subnet`, or None."""
    first, last = _span(subnet)
    for other in others:
        for text in other.subnets:
            their_first, their_last = _span(text)
            if their_first <= last and first <= their_last and _is_ipv4(text) == _is_ipv4(subnet):
                return other
    return None


@lru_cache(maxsize=SUBNETS_REMEMBERED)
def _span(subnet: str) -> tuple[int, int]:
    """Return the first and the last address of a subnet as numbers."""
    parsed = ipaddress.ip_network(subnet)
    return int(parsed.network_address), int(parsed.broadcast_address)


def unique_local_subnet(network_id: str) -> str:
    """Return the /64 for a network with IPv6 but no IPv6 subnet: a unique local address from its id (RFC 4193)."""
    digest = hashlib.sha256(network_id.encode()).digest()
    return f"fd{digest[0]:02x}:{digest[1:3].hex()}:{digest[3:5].hex()}:{digest[5:7].hex()}::/64"


def _is_ipv4(subnet: str) -> bool:
    return ":" not in subnet


def _free_gateway(pool: IPAMPool, is_isolated: bool) -> str:
    """Return the address for a gateway that wasn't requested.

    It is empty if the network has two addresses only and leads nowhere: both are for containers.
    """
    subnet, within = ipaddress.ip_network(pool.subnet), ipaddress.ip_network(pool.ip_range or pool.subnet)
    if subnet.num_addresses <= 2 and is_isolated:
        return ""
    # the first address of a subnet means the subnet itself
    is_usable = within.num_addresses == 1 and within[0] != subnet[0]
    return str(within[0] if is_usable else (subnet if within.num_addresses == 1 else within)[1])


def _refuse_overlap(subnet: str, others: Iterable[Network]) -> None:
    other = overlapping(subnet, others)
    if other is not None:
        raise InvalidArgument(
            f"Pool overlaps with other one on this address space: {subnet} and {', '.join(other.subnets)} of "
            f"network {other.spec.name}; choose another --subnet"
        )


def free_subnet(others: Iterable[Network], cluster: Cluster, routed: Collection[str] = ()) -> str:
    """Return the first IPv4 subnet in the swarm's pools that no network uses and no node's host has a route to.

    If routes cover all pools, like one to a company's entire 10.0.0.0/8, the subnet is taken from the widest of them,
    which are the least likely to lead to a host at exactly these addresses.

    Raises:
        Unavailable: networks use all of them.
    """
    taken = [_span(text) for other in others for text in other.subnets if _is_ipv4(text)]
    avoided = [ipaddress.IPv4Network(text) for text in sorted(set(routed))]
    for widest in (0, *sorted({each.prefixlen for each in avoided})):
        blocked = sorted([*taken, *(_span(str(each)) for each in avoided if each.prefixlen > widest)])
        for pool in cluster.default_address_pool:
            found = _first_free(pool, cluster.subnet_size, blocked)
            if found is not None:
                return str(found)
    raise Unavailable(
        f"no subnet of /{cluster.subnet_size} is free in {', '.join(cluster.default_address_pool)}: remove a network, "
        "or choose a --subnet outside of it"
    )


def _first_free(pool: str, size: int, taken: list[tuple[int, int]]) -> ipaddress.IPv4Network | None:
    """Return the first free subnet of a pool, in one pass over the sorted spans of addresses that are taken."""
    step = 1 << (32 - size)
    position, end = _span(pool)
    for first, last in taken:
        if first >= position + step:
            break
        if last >= position:
            position = (last // step + 1) * step
    return ipaddress.IPv4Network((position, size)) if position + step - 1 <= end else None


def _vni(network: Network, others: Iterable[Network], mesh_vni: int) -> int:
    """`mesh_vni` is reserved, whichever network is the ingress network."""
    taken = {other.vni: other.spec.name for other in others}
    requested = () if is_plugin(network.spec.driver) else overlay_options(network.spec.options).vnis
    if network.spec.ingress:
        if requested not in ((), (mesh_vni,)):
            raise InvalidArgument(f"--opt: VXLAN id {mesh_vni} is reserved for the routing mesh; omit {VNI_OPTION}")
        return mesh_vni
    taken.setdefault(mesh_vni, "ingress")
    if requested:
        if requested[0] in taken:
            raise InvalidArgument(f"--opt: VXLAN id {requested[0]} is in use by network {taken[requested[0]]}")
        return requested[0]
    return next(number for number in range(mesh_vni + 1, MAX_VNI + 1) if number not in taken)
