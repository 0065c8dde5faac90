"""The host's links under those of containers: the address that VXLAN is sent from, and the MTUs that they leave.

Changes nothing. Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Callable

from shoal.model.base import Struct
from shoal.network.kernel.netlink import Socket, attribute, attributes
from shoal.network.kernel.rtnetlink import (
    GETADDR,
    GETLINK,
    GETROUTE,
    LINK_MTU,
    LOOPBACK_INDEX,
    ROUTE_DESTINATION,
    ROUTE_DEVICE,
    SCOPE_UNIVERSE,
    addresses_of,
)

ADDRESS_LOCAL, ADDRESS = 2, 1
VXLAN_BYTES = {4: 50, 6: 70}
DEFAULT_MTU_BYTES = 1500
# of containers' links, which lose IPv6 below it
MIN_MTU_BYTES = 1280
IPV4_TCP_BYTES, IPV6_TCP_BYTES = 40, 60
# only its route is looked up; it is reserved for documentation, so that is the default route
OUTSIDE_ADDRESS = "192.0.2.1"


class Underlay(Struct):
    """`local`: the source address for VXLAN, None if no link has the known one. `mtu_bytes`: what fits into VXLAN."""

    local: str | None
    mtu_bytes: int
    overhead_bytes: int


def find(channel: Socket, own: str | None, peers: tuple[str, ...]) -> Underlay:
    """Find the link between the nodes: the one that has this node's address, else the one that leads to a peer.

    Args:
        channel: a routing socket of the host's namespace.
        own: the address under which other nodes reach this one; behind NAT it is the router's.
        peers: addresses of other nodes.
    """
    index = index_with_address(channel, own) if own else 0
    local = own if index else None
    for peer in peers:
        if not index:
            index = _index_towards(channel, peer)
    mtu_bytes = mtu_of(channel, index) if index else DEFAULT_MTU_BYTES
    reference = own or next(iter(peers), "0.0.0.0")  # noqa: S104 - stands for its family
    overhead = VXLAN_BYTES[4 if ipaddress.ip_address(reference).version == 4 else 6]
    return Underlay(local=local, mtu_bytes=mtu_bytes - overhead, overhead_bytes=overhead)


def outside_mtu_bytes(channel: Socket, own_links: Callable[[], set[int]]) -> int:
    """Return the MTU of the link to the outside, or without a default route the smallest of the links with addresses.

    Args:
        channel: a routing socket of the host's namespace.
        own_links: returns the indexes of the links to containers, which don't count.
    """
    if index := _index_towards(channel, OUTSIDE_ADDRESS):
        return mtu_of(channel, index)
    request = struct.pack("=BBBBI", socket.AF_INET, 0, 0, 0, 0)
    headers = [struct.unpack_from("=BBBBI", body) for body in channel.dump(GETADDR, request)]
    indexes = {index for *_, scope, index in headers if scope == SCOPE_UNIVERSE} - {LOOPBACK_INDEX, *own_links()}
    return min((mtu_of(channel, index) for index in indexes), default=DEFAULT_MTU_BYTES)


def outside_addresses(channel: Socket) -> tuple[str, ...]:
    """Return the IPv4 addresses of the link with the default route."""
    found = addresses_of(channel, _index_towards(channel, OUTSIDE_ADDRESS))
    return tuple(address.partition("/")[0] for address in found if ":" not in address)


def index_with_address(channel: Socket, address: str) -> int:
    """Return the index of the link that has an address, 0 if none has."""
    packed = ipaddress.ip_address(address).packed
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    found = 0
    for body in channel.dump(GETADDR, struct.pack("=BBBBI", family, 0, 0, 0, 0)):
        values = dict(attributes(body[8:]))
        if values.get(ADDRESS_LOCAL, values.get(ADDRESS)) == packed:
            found = struct.unpack_from("=I", body, 4)[0]
    return found


def _index_towards(channel: Socket, address: str) -> int:
    packed = ipaddress.ip_address(address).packed
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    header = struct.pack("=BBBBBBBBI", family, len(packed) * 8, 0, 0, 0, 0, 0, 0, 0)
    response = channel.request(GETROUTE, header + attribute(ROUTE_DESTINATION, packed))
    if response is None:
        return 0
    device = dict(attributes(response[12:])).get(ROUTE_DEVICE)
    return 0 if device is None else int(struct.unpack("=I", device)[0])


def mtu_of(channel: Socket, index: int) -> int:
    response = channel.request(GETLINK, struct.pack("=BBHiII", 0, 0, 0, index, 0, 0))
    if response is None:
        return DEFAULT_MTU_BYTES
    return int(struct.unpack("=I", dict(attributes(response[16:]))[LINK_MTU])[0])
