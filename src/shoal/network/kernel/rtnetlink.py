"""Links, addresses and routes as rtnetlink messages.

The numbers are those of linux/rtnetlink.h, linux/if_link.h and linux/if_addr.h.
"""

from __future__ import annotations

import errno
import ipaddress
import os
import socket
import struct

from shoal.model.base import Struct
from shoal.network.kernel.netlink import (
    CREATE,
    EXCLUSIVE,
    REPLACE,
    Message,
    Socket,
    attribute,
    attributes,
    nest,
    text,
)

NEWLINK, DELLINK, GETLINK, NEWADDR, DELADDR, GETADDR, NEWROUTE, DELROUTE, GETROUTE = 16, 17, 18, 20, 21, 22, 24, 25, 26
UP = 1
LINK_PARENT, LINK_PARENT_NAMESPACE = 5, 37
LINK_ADDRESS, LINK_NAME, LINK_MTU, LINK_MASTER, LINK_INFO, LINK_NAMESPACE_FD = 1, 3, 4, 10, 18, 28
NEWLINKPROP, LINK_GROUP, LINK_PROPERTIES, LINK_ALTERNATIVE_NAME = 108, 27, 52, 53
INFO_KIND, INFO_DATA, INFO_SLAVE_KIND, INFO_SLAVE_DATA, VETH_PEER, BRIDGE_PORT_ISOLATED = 1, 2, 4, 5, 1, 33
BRIDGE_MULTICAST_SNOOPING = 23
BRIDGE_KIND, ADDRESS_LOCAL = "bridge", 2
MACVLAN_MODE, MACVLAN_MODES = 1, {"private": 1, "vepa": 2, "bridge": 4, "passthru": 8}
IPVLAN_MODE, IPVLAN_FLAGS = 1, 2
IPVLAN_MODES, IPVLAN_FLAG_BITS = {"l2": 0, "l3": 1, "l3s": 2}, {"bridge": 0, "private": 1, "vepa": 2}
TABLE_MAIN, PROTOCOL_STATIC, SCOPE_UNIVERSE, SCOPE_LINK, UNICAST = 254, 4, 0, 253, 1
ROUTE_DESTINATION, ROUTE_DEVICE, ROUTE_GATEWAY = 1, 4, 5
LOOPBACK_INDEX = 1
NO_DUPLICATE_DETECTION = 0x02
IGNORE_EXISTING = (errno.EEXIST,)
IGNORE_MISSING = (errno.ENODEV, errno.ESRCH, errno.ENOENT, errno.EADDRNOTAVAIL)


class HostLink(Struct):
    """A link, and its addresses (CIDR)."""

    is_bridge: bool
    addresses: tuple[str, ...] = ()


class ListedLink(Struct):
    """A link of a namespace. `leads_outside`: its other end, or its parent, is in another namespace."""

    name: str
    leads_outside: bool


def mac_of(address: str) -> bytes:
    """Return the MAC for an IPv4 address as Docker derives it, so that old neighbour entries fit a reused address."""
    return b"\x02\x42" + socket.inet_aton(address)


def _link_body(index: int = 0, flags: int = 0, change: int = 0) -> bytes:
    return struct.pack("=BBHiII", 0, 0, 0, index, flags, change)


def add_bridge(name: str, mac: bytes, mtu_bytes: int = 0) -> Message:
    """A bridge that is up, with a fixed MAC. Without multicast snooping, multicast goes to every port."""
    body = _link_body(0, UP, UP) + attribute(LINK_NAME, text(name)) + attribute(LINK_ADDRESS, mac)
    if mtu_bytes:
        body += attribute(LINK_MTU, struct.pack("=I", mtu_bytes))
    info = attribute(INFO_KIND, text("bridge")) + nest(INFO_DATA, attribute(BRIDGE_MULTICAST_SNOOPING, b"\0"))
    return Message(NEWLINK, CREATE | EXCLUSIVE, body + nest(LINK_INFO, info), IGNORE_EXISTING)


def add_veth(
    name: str,
    peer_name: str,
    peer_netns: int,
    mtu_bytes: int,
    peer_mac: bytes | None = None,
    bridge_index: int = 0,
) -> Message:
    """A veth pair: `name` here (up, and on a bridge if one is given), and its peer in another namespace."""
    mtu = attribute(LINK_MTU, struct.pack("=I", mtu_bytes))
    peer = _link_body() + attribute(LINK_NAME, text(peer_name)) + mtu
    peer += attribute(LINK_NAMESPACE_FD, struct.pack("=I", peer_netns))
    if peer_mac is not None:
        peer += attribute(LINK_ADDRESS, peer_mac)
    body = _link_body(0, UP, UP) + attribute(LINK_NAME, text(name)) + mtu
    if bridge_index:
        body += attribute(LINK_MASTER, struct.pack("=I", bridge_index))
    info = attribute(INFO_KIND, text("veth")) + nest(INFO_DATA, attribute(VETH_PEER, peer))
    return Message(NEWLINK, CREATE | EXCLUSIVE, body + nest(LINK_INFO, info))


def add_macvlan(name: str, parent_index: int, mode: str, netns: int, mac: bytes | None, mtu_bytes: int = 0) -> Message:
    """A macvlan on a parent in this namespace, for another namespace. `mtu_bytes` 0: the parent's."""
    body = _link_body() + attribute(LINK_NAME, text(name)) + attribute(LINK_PARENT, struct.pack("=I", parent_index))
    if mode != "passthru" and mac is not None:
        body += attribute(LINK_ADDRESS, mac)
    body += attribute(LINK_NAMESPACE_FD, struct.pack("=I", netns))
    if mtu_bytes:
        body += attribute(LINK_MTU, struct.pack("=I", mtu_bytes))
    data = nest(INFO_DATA, attribute(MACVLAN_MODE, struct.pack("=I", MACVLAN_MODES[mode])))
    return Message(NEWLINK, CREATE | EXCLUSIVE, body + nest(LINK_INFO, attribute(INFO_KIND, text("macvlan")), data))


def add_ipvlan(name: str, parent_index: int, mode: str, flag: str, netns: int, mtu_bytes: int = 0) -> Message:
    """An ipvlan on a parent in this namespace, for another namespace. It has its parent's MAC."""
    body = _link_body() + attribute(LINK_NAME, text(name)) + attribute(LINK_PARENT, struct.pack("=I", parent_index))
    body += attribute(LINK_NAMESPACE_FD, struct.pack("=I", netns))
    if mtu_bytes:
        body += attribute(LINK_MTU, struct.pack("=I", mtu_bytes))
    settings = ((IPVLAN_MODE, IPVLAN_MODES[mode]), (IPVLAN_FLAGS, IPVLAN_FLAG_BITS[flag]))
    data = nest(INFO_DATA, *(attribute(kind, struct.pack("=H", number)) for kind, number in settings))
    return Message(NEWLINK, CREATE | EXCLUSIVE, body + nest(LINK_INFO, attribute(INFO_KIND, text("ipvlan")), data))


def add_wireguard(name: str, mtu_bytes: int, netns: int | None = None) -> Message:
    """A WireGuard link, here or in another namespace. Its own packets use this namespace in either case."""
    body = _link_body() + attribute(LINK_NAME, text(name)) + attribute(LINK_MTU, struct.pack("=I", mtu_bytes))
    if netns is not None:
        body += attribute(LINK_NAMESPACE_FD, struct.pack("=I", netns))
    return Message(NEWLINK, CREATE | EXCLUSIVE, body + nest(LINK_INFO, attribute(INFO_KIND, text("wireguard"))))


def isolate_port(name: str) -> Message:
    """Keep a bridge port from reaching other isolated ports, like docker_gwbridge without inter-container traffic."""
    slave = nest(INFO_SLAVE_DATA, attribute(BRIDGE_PORT_ISOLATED, b"\x01"))
    info = nest(LINK_INFO, attribute(INFO_SLAVE_KIND, text("bridge")), slave)
    return Message(NEWLINK, 0, _link_body() + attribute(LINK_NAME, text(name)) + info)


def set_up(index: int) -> Message:
    """Bring a link up."""
    return Message(NEWLINK, 0, _link_body(index, UP, UP))


def set_group(index: int, group: int) -> Message:
    """Put a link into a group, by which rules can match it whatever its name."""
    return Message(NEWLINK, 0, _link_body(index) + attribute(LINK_GROUP, struct.pack("=I", group)))


def set_mac(index: int, mac: bytes) -> Message:
    """Set the MAC of a link."""
    return Message(NEWLINK, 0, _link_body(index) + attribute(LINK_ADDRESS, mac))


def add_alternative_name(index: int, name: str) -> Message:
    """Give a link a second name, for `ip link show NAME` and the like. Kernels before 5.5 know none."""
    names = nest(LINK_PROPERTIES, attribute(LINK_ALTERNATIVE_NAME, text(name)))
    ignored = (errno.EEXIST, errno.EOPNOTSUPP, errno.EINVAL)
    return Message(NEWLINKPROP, CREATE | EXCLUSIVE, _link_body(index) + names, ignored)


def set_mtu(index: int, mtu_bytes: int) -> Message:
    """Set the MTU of a link."""
    return Message(NEWLINK, 0, _link_body(index) + attribute(LINK_MTU, struct.pack("=I", mtu_bytes)))


def rename_link(index: int, name: str) -> Message:
    """Rename a link that is down."""
    return Message(NEWLINK, 0, _link_body(index) + attribute(LINK_NAME, text(name)))


def move_link(index: int, netns: int, name: str = "") -> Message:
    """Move a link to another namespace, where it is down at first, and has `name` if that is given."""
    body = _link_body(index) + attribute(LINK_NAMESPACE_FD, struct.pack("=I", netns))
    return Message(NEWLINK, 0, body + (attribute(LINK_NAME, text(name)) if name else b""))


def delete_link(name: str) -> Message:
    """Delete a link by name. Ignores that there is none."""
    return Message(DELLINK, 0, _link_body() + attribute(LINK_NAME, text(name)), IGNORE_MISSING)


def add_address(index: int, address: str, prefix_bits: int) -> Message:
    """Add an address (IPv4 or IPv6) to a link. It can be used at once, without duplicate address detection."""
    raw = ipaddress.ip_address(address).packed
    family, flags = (socket.AF_INET, 0) if len(raw) == 4 else (socket.AF_INET6, NO_DUPLICATE_DETECTION)
    body = struct.pack("=BBBBI", family, prefix_bits, flags, 0, index) + attribute(1, raw) + attribute(2, raw)
    # the kernel doesn't derive it, and programs that look for their peers ask the interface for it
    if family == socket.AF_INET and prefix_bits < 31:
        body += attribute(4, (int.from_bytes(raw) | 0xFFFFFFFF >> prefix_bits).to_bytes(4))
    # the kernel refuses IPv6 addresses where a container has turned IPv6 off
    ignored = IGNORE_EXISTING if family == socket.AF_INET else (*IGNORE_EXISTING, errno.EACCES)
    return Message(NEWADDR, CREATE | REPLACE, body, ignored)


def delete_address(index: int, address: str, prefix_bits: int) -> Message:
    """Delete an address from a link. Ignores that there is none."""
    raw = ipaddress.ip_address(address).packed
    family = socket.AF_INET if len(raw) == 4 else socket.AF_INET6
    body = struct.pack("=BBBBI", family, prefix_bits, 0, 0, index) + attribute(2, raw)
    return Message(DELADDR, 0, body, IGNORE_MISSING)


def _route_body(destination: str, prefix_bits: int, gateway: str | None, index: int) -> bytes:
    scope = SCOPE_UNIVERSE if gateway else SCOPE_LINK
    family = socket.AF_INET6 if ":" in (gateway or destination) else socket.AF_INET
    body = struct.pack("=BBBBBBBBI", family, prefix_bits, 0, 0, TABLE_MAIN, PROTOCOL_STATIC, scope, UNICAST, 0)
    if prefix_bits:
        body += attribute(ROUTE_DESTINATION, socket.inet_pton(family, destination))
    if gateway:
        body += attribute(ROUTE_GATEWAY, socket.inet_pton(family, gateway))
    return body + attribute(ROUTE_DEVICE, struct.pack("=I", index))


def set_route(destination: str, prefix_bits: int, index: int, gateway: str | None = None) -> Message:
    """Route a destination to a link, through a gateway if one is given."""
    return Message(NEWROUTE, CREATE | REPLACE, _route_body(destination, prefix_bits, gateway, index))


def set_default_route(index: int, gateway: str) -> Message:
    """Add the default route."""
    return Message(NEWROUTE, CREATE | REPLACE, _route_body("", 0, gateway, index))


def delete_route(destination: str, prefix_bits: int, index: int, gateway: str | None = None) -> Message:
    """Delete a route. Ignores that there is none."""
    return Message(DELROUTE, 0, _route_body(destination, prefix_bits, gateway, index), IGNORE_MISSING)


def link_index(channel: Socket, name: str) -> int:
    """Return the index of a link, 0 if there is none."""
    response = channel.request(GETLINK, _link_body() + attribute(LINK_NAME, text(name)))
    return 0 if response is None else int(struct.unpack_from("=i", response, 4)[0])


def link_kind(channel: Socket, name: str) -> str | None:
    """Return what a link is, such as `bridge` or `veth`, empty for hardware; None if there is none."""
    response = channel.request(GETLINK, _link_body() + attribute(LINK_NAME, text(name)))
    if response is None:
        return None
    info = dict(attributes(dict(attributes(response[16:])).get(LINK_INFO, b"")))
    return info.get(INFO_KIND, b"").rstrip(b"\0").decode()


def addresses_of(channel: Socket, index: int) -> tuple[str, ...]:
    """Return the addresses of a link (CIDR), without link-local ones."""
    found = []
    for body in channel.dump(GETADDR, struct.pack("=BBBBI", socket.AF_UNSPEC, 0, 0, 0, 0)):
        _, prefix_bits, _, scope, link = struct.unpack_from("=BBBBI", body)
        values = dict(attributes(body[8:]))
        if link == index and scope == SCOPE_UNIVERSE and LINK_ADDRESS in values:
            found.append(f"{ipaddress.ip_address(values.get(ADDRESS_LOCAL, values[LINK_ADDRESS]))}/{prefix_bits}")
    return tuple(found)


def describe_link(channel: Socket, name: str) -> HostLink | None:
    """Return what a name stands for, None if there is no such link."""
    kind = link_kind(channel, name)
    if kind is None:
        return None
    return HostLink(is_bridge=kind == BRIDGE_KIND, addresses=addresses_of(channel, link_index(channel, name)))


def set_master(index: int, bridge_index: int) -> Message:
    """Make a link a port of a bridge."""
    return Message(NEWLINK, 0, _link_body(index) + attribute(LINK_MASTER, struct.pack("=I", bridge_index)))


def links_in_groups(channel: Socket, groups: frozenset[int]) -> set[int]:
    """Return the indexes of the links in these groups."""
    found = set()
    for body in channel.dump(GETLINK, _link_body()):
        values = dict(attributes(body[16:]))
        if LINK_GROUP in values and struct.unpack("=I", values[LINK_GROUP])[0] in groups:
            found.add(struct.unpack_from("=i", body, 4)[0])
    return found


def list_links(channel: Socket) -> list[ListedLink]:
    """Return all links."""
    found = (dict(attributes(body[16:])) for body in channel.dump(GETLINK, _link_body()))
    return [
        ListedLink(name=os.fsdecode(values[LINK_NAME].rstrip(b"\0")), leads_outside=LINK_PARENT_NAMESPACE in values)
        for values in found
    ]


def has_default_route(channel: Socket) -> bool:
    """Tell whether the main table has a default route for IPv4."""
    routes = channel.dump(GETROUTE, struct.pack("=BBBBBBBBI", socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0))
    # all of them have to be read
    return sum(body[1] == 0 and body[4] == TABLE_MAIN for body in routes) > 0


def routed_networks(channel: Socket, except_indexes: frozenset[int]) -> list[ipaddress.IPv4Network]:
    """Return the destinations in the main table, without default routes and without the routes of some links."""
    networks = []
    for body in channel.dump(GETROUTE, struct.pack("=BBBBBBBBI", socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)):
        prefix_bits, table = body[1], body[4]
        values = dict(attributes(body[12:]))
        device = struct.unpack("=I", values[ROUTE_DEVICE])[0] if ROUTE_DEVICE in values else 0
        if table == TABLE_MAIN and prefix_bits and device not in except_indexes and ROUTE_DESTINATION in values:
            networks.append(ipaddress.IPv4Network((values[ROUTE_DESTINATION], prefix_bits)))
    return networks
