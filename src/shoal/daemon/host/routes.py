"""Reads the networks this host has routes to. Nodes report them so that overlay networks can avoid them."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, collapse_addresses
from pathlib import Path

# the main routing table
ROUTES = Path("/proc/self/net/route")
# a router may have a million routes, but the node's description is replicated to all managers
MAX_READ_BYTES = 1 << 16
MAX_NETWORKS = 128


def routed_networks() -> tuple[str, ...]:
    """Return the networks (CIDR) to which this host has an address or a route, except the default route."""
    try:
        with ROUTES.open("rb") as file:
            text = file.read(MAX_READ_BYTES).decode("ascii", "replace")
    except OSError:
        return ()
    return parse_routes(text)


def parse_routes(text: str) -> tuple[str, ...]:
    """Return the networks in the kernel's routing table, without short-lived routes to single hosts."""
    found = []
    for line in text.splitlines()[1:]:
        words = line.split()
        if len(words) < 8:
            # truncated by MAX_READ_BYTES
            continue
        destination, mask = (int.from_bytes(bytes.fromhex(words[column]), "little") for column in (1, 7))
        prefix_bits = mask.bit_count()
        if 0 < prefix_bits < 32:
            found.append(IPv4Network((IPv4Address(destination), prefix_bits)))
    collapsed = sorted(collapse_addresses(found), key=lambda network: (network.prefixlen, network))
    return tuple(str(network) for network in collapsed[:MAX_NETWORKS])
