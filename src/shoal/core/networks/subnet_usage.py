"""How many addresses of a network's subnets are in use and free, as `docker network inspect` shows them. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

# Docker's numbers are unsigned and have 64 bits
MAX_ADDRESSES = 2**64 - 1
# with a longer mask, every address is for a host
LONGEST_PREFIX_WITH_ENDS = 30


def subnet_usage(subnet: str, within: str, taken: Iterable[str]) -> tuple[int, int]:
    """Return the number of addresses in use in a subnet, and of those that containers can still get without asking.

    Args:
        subnet: in CIDR notation.
        within: the part of it from which addresses are assigned; empty: all of it.
        taken: addresses of the gateway, of containers, and reserved ones. Those in other subnets don't count.
    """
    network, assigned = ipaddress.ip_network(subnet), ipaddress.ip_network(within or subnet)
    used = {address for address in map(ipaddress.ip_address, taken) if address in network}
    if network.version == 6:
        # stands for all routers of the subnet
        used.add(network.network_address)
    elif network.prefixlen <= LONGEST_PREFIX_WITH_ENDS:
        used |= {network.network_address, network.broadcast_address}
    free = assigned.num_addresses - sum(address in assigned for address in used)
    return min(len(used), MAX_ADDRESSES), min(free, MAX_ADDRESSES)
