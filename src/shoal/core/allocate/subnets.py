"""Subnets and VXLAN ids of overlay networks: as requested, otherwise the first free one."""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Collection, Iterable, Iterator

from shoal.core.networks import LINK_DRIVERS, VNI_OPTION, is_internal, overlay_options
from shoal.errors import InvalidArgument, Unavailable
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network
from shoal.model.specs import IPAMPool

# reserved for the routing mesh, whichever network is the ingress network
INGRESS_VNI = 4096
MAX_VNI = 2**24 - 1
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
    vni = _vni(network, known)
    return replace(network, subnets=tuple(pool.subnet for pool in pools), gateways=gateways, vni=vni)


def overlapping(subnet: str, others: Iterable[Network]) -> Network | None:
    """Return a network with a subnet that overlaps `subnet`, or None."""
    wanted = ipaddress.ip_network(subnet)
    for other in others:
        for text in other.subnets:
            theirs = ipaddress.ip_network(text)
            if theirs.version == wanted.version and theirs.overlaps(wanted):
                return other
    return None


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
            f"IPAM: Pool overlaps with other one on this address space: {subnet} and {', '.join(other.subnets)} of "
            f"network {other.spec.name}; choose another --subnet"
        )


def free_subnet(others: Iterable[Network], cluster: Cluster, routed: Collection[str] = ()) -> str:
    """Return the first IPv4 subnet in the swarm's pools that no network uses and no node's host has a route to.

    If routes cover all pools, like one to a company's entire 10.0.0.0/8, the subnet is taken from the widest of them,
    which are the least likely to lead to a host at exactly these addresses.

    Raises:
        Unavailable: networks use all of them.
    """
    taken = [ipaddress.IPv4Network(text) for other in others for text in other.subnets if _is_ipv4(text)]
    avoided = [ipaddress.IPv4Network(text) for text in sorted(set(routed))]
    for widest in (0, *sorted({each.prefixlen for each in avoided})):
        blocked = [*taken, *(each for each in avoided if each.prefixlen > widest)]
        for pool in cluster.default_address_pool:
            found = next(_free_within(ipaddress.IPv4Network(pool), cluster.subnet_size, blocked), None)
            if found is not None:
                return str(found)
    raise Unavailable(
        f"no subnet of /{cluster.subnet_size} is free in {', '.join(cluster.default_address_pool)}: remove a network, "
        "or choose a --subnet outside of it"
    )


def _free_within(
    pool: ipaddress.IPv4Network, size: int, taken: list[ipaddress.IPv4Network]
) -> Iterator[ipaddress.IPv4Network]:
    """Yield the free subnets of a pool, skipping whatever a used one covers instead of trying each subnet in it."""
    step = 2 ** (32 - size)
    position, end = int(pool.network_address), int(pool.broadcast_address)
    while position + step - 1 <= end:
        candidate = ipaddress.IPv4Network((position, size))
        blocking = next((each for each in taken if each.overlaps(candidate)), None)
        if blocking is None:
            yield candidate
            position += step
        else:
            past = int(blocking.broadcast_address) + 1
            position = max(position + step, -(-past // step) * step)


def _vni(network: Network, others: Iterable[Network]) -> int:
    taken = {other.vni: other.spec.name for other in others}
    asked = overlay_options(network.spec.options).vnis
    if network.spec.ingress:
        if asked not in ((), (INGRESS_VNI,)):
            raise InvalidArgument(f"--opt: VXLAN id {INGRESS_VNI} is reserved for the routing mesh; omit {VNI_OPTION}")
        return INGRESS_VNI
    taken.setdefault(INGRESS_VNI, "ingress")
    if asked:
        if asked[0] in taken:
            raise InvalidArgument(f"--opt: VXLAN id {asked[0]} is in use by network {taken[asked[0]]}")
        return asked[0]
    vni = next((number for number in range(INGRESS_VNI + 1, MAX_VNI + 1) if number not in taken), None)
    if vni is None:
        raise Unavailable("no VXLAN id is free: remove a network")
    return vni
