"""Finds the new addresses of nodes that have lost each other."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address

from shoal.core.fleet.hosts import Host, is_private
from shoal.model.base import replace


def at_present_address(host: Host, hosts: Sequence[Host]) -> Host:
    """Return a node with the address that it is to use.

    A daemon follows the address of its interface by itself. It can't know a new address behind NAT, or on another
    interface. Of those, the one that resembles the former is most likely on the same network.
    """
    former = host.membership.address
    shared = {address for other in hosts if other is not host for address in other.addresses}
    candidates = [address for address in host.addresses if address not in shared]
    if not former or ":" in former or former in host.addresses or not candidates:
        return host

    def difference(address: str) -> tuple[bool, int]:
        return is_private(address) != is_private(former), int(IPv4Address(address)) ^ int(IPv4Address(former))

    return replace(host, membership=replace(host.membership, address=min(candidates, key=difference)))


def are_present(believed: Iterable[tuple[str, str]], hosts: Iterable[Host]) -> bool:
    """Whether pairs of a node's id and an address agree with these hosts. Other nodes may be anywhere."""
    addresses = {host.membership.node_id: host.membership.address for host in hosts}
    return all(addresses.get(node_id, address) == address for node_id, address in believed)
