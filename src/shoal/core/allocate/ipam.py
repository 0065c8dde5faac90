"""Finds free addresses in a network."""

from __future__ import annotations

import ipaddress
import zlib
from collections.abc import Container

from shoal.lib.addresses import version_of
from shoal.model.objects import Network


def first_free(
    subnet: str, gateway: str, used: Container[str], owner_id: str, within: str = "", reserved: Container[str] = ()
) -> str | None:
    """Return a free address of `subnet` in CIDR form, or None.

    The search starts at a position derived from the owner. A freed address is therefore rarely the next one assigned,
    which gives connection tracking and ARP caches time to forget its previous owner.

    Args:
        subnet: the subnet (CIDR).
        gateway: reserved, like the network and broadcast addresses.
        used: addresses in use.
        owner_id: id of the new owner.
        within: part of the subnet to allocate from (CIDR); empty for all of it.
        reserved: addresses reserved by the network's settings.
    """
    network = ipaddress.ip_network(subnet)
    searched = ipaddress.ip_network(within or subnet)
    is_pair = network.num_addresses <= 2
    not_for_owners = set() if is_pair else {int(network.network_address), int(network.broadcast_address)}
    # part of an IPv6 subnet is enough: nobody has 16 million tasks
    size = min(searched.num_addresses, 2**24)
    first = int(searched.network_address)
    start = zlib.crc32(owner_id.encode()) % size
    for step in range(size):
        number = first + (start + step) % size
        if number in not_for_owners:
            continue
        address = str(ipaddress.ip_address(number))
        if address != gateway and address not in used and address not in reserved:
            return f"{address}/{network.prefixlen}"
    return None


def free_addresses(network: Network, used: Container[str], owner_id: str) -> tuple[str, ...] | None:
    """Return an address (CIDR) for each address family of a network, IPv4 first; None if one family is exhausted."""
    pools = {pool.subnet: pool for pool in network.spec.ipam.config}
    found: dict[int, str] = {}
    families: set[int] = set()
    for subnet, gateway in zip(network.subnets, network.gateways, strict=True):
        family = version_of(subnet)
        families.add(family)
        if family in found:
            continue
        pool = pools.get(subnet)
        within = pool.ip_range if pool is not None else ""
        reserved = frozenset(pool.auxiliary_addresses.values()) if pool is not None else frozenset()
        address = first_free(subnet, gateway, used, owner_id, within, reserved)
        if address is not None:
            found[family] = address
    return tuple(found[family] for family in sorted(families)) if found.keys() == families else None
