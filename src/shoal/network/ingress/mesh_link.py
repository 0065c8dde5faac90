"""Reads the state of the link between nodes from the kernel: its settings, the nodes it knows, and its routes."""

from __future__ import annotations

import ipaddress
import socket
import struct

from shoal.model.base import Struct
from shoal.network.ingress.mesh_state import MeshLink, MeshState, node_of_mac
from shoal.network.kernel import policy_routing
from shoal.network.kernel.netlink import Socket, attribute, attributes, text
from shoal.network.kernel.rtnetlink import GETLINK, INFO_DATA, LINK_ADDRESS, LINK_INFO, LINK_MTU, LINK_NAME
from shoal.network.kernel.vxlan import (
    GETNEIGHBOUR,
    NEIGHBOUR_ADDRESS,
    NEIGHBOUR_DESTINATION,
    VXLAN_ID,
    VXLAN_LOCAL,
    VXLAN_LOCAL_6,
    VXLAN_PORT,
)

LINK_HEADER_BYTES, NEIGHBOUR_HEADER_BYTES = 16, 12


class VxlanLink(Struct):
    """A VXLAN link. `local`: its source address, None if that follows the route."""

    index: int
    mac: bytes
    vni: int
    port: int
    local: str | None
    mtu_bytes: int


def read_link(channel: Socket, name: str) -> VxlanLink | None:
    """Return a VXLAN link by name, None if there is none."""
    header = struct.pack("=BBHiII", 0, 0, 0, 0, 0, 0)
    response = channel.request(GETLINK, header + attribute(LINK_NAME, text(name)))
    if response is None:
        return None
    values = dict(attributes(response[LINK_HEADER_BYTES:]))
    made = dict(attributes(dict(attributes(values.get(LINK_INFO, b""))).get(INFO_DATA, b"")))
    local = made.get(VXLAN_LOCAL) or made.get(VXLAN_LOCAL_6)
    address = None if local is None else ipaddress.ip_address(local)
    return VxlanLink(
        index=struct.unpack_from("=i", response, 4)[0],
        mac=values.get(LINK_ADDRESS, b""),
        vni=struct.unpack("=I", made.get(VXLAN_ID, bytes(4)))[0],
        port=struct.unpack(">H", made.get(VXLAN_PORT, bytes(2)))[0],
        local=None if address is None or address.is_unspecified else str(address),
        mtu_bytes=struct.unpack("=I", values.get(LINK_MTU, bytes(4)))[0],
    )


def read_state(channel: Socket, index: int, link: MeshLink, network: str) -> MeshState:
    """Return the nodes and routes of a link. A node counts only if it has both a forwarding and a neighbour entry."""
    first = int(ipaddress.IPv4Network(network).network_address)
    known = {
        node_of_mac(mac): destination
        for mac, destination in _neighbours(channel, socket.AF_BRIDGE, index)
        if node_of_mac(mac)
    }
    fixed = {node_of_mac(mac) for mac, _ in _neighbours(channel, socket.AF_INET, index)}
    routes = {
        address: int(ipaddress.IPv4Address(gateway)) - first
        for address, gateway in policy_routing.routes_through(channel, index)
    }
    return MeshState(
        link=link, remotes={number: host for number, host in known.items() if number in fixed}, routes=routes
    )


def _neighbours(channel: Socket, family: int, index: int) -> list[tuple[bytes, str]]:
    """Return the MAC and address of a link's forwarding entries (AF_BRIDGE) or neighbours (AF_INET)."""
    found = []
    for body in channel.dump(GETNEIGHBOUR, struct.pack("=BBHiHBB", family, 0, 0, 0, 0, 0, 0)):
        values = dict(attributes(body[NEIGHBOUR_HEADER_BYTES:]))
        is_whole = {NEIGHBOUR_ADDRESS, NEIGHBOUR_DESTINATION} <= values.keys()
        if is_whole and body[0] == family and struct.unpack_from("=i", body, 4)[0] == index:
            raw = values[NEIGHBOUR_DESTINATION]
            found.append((values[NEIGHBOUR_ADDRESS], str(ipaddress.ip_address(raw))))
    return found
