"""The desired state of the mesh between ingress sandboxes, and the changes that lead there. Pure.

A node's number in the swarm determines its MAC, its address and its mark in the mesh.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping

from shoal.errors import InvalidArgument
from shoal.model.base import Struct, replace
from shoal.model.netstate import DEFAULT_FIRST_VNI, DataPath, IngressState

DEFAULT_PORT = 4789
MAX_NODE_NUMBER = 65_535
# set in the mark of replies that go back through another node, whose number is in the lower half
RETURN_BIT = 0x10000
RETURN_MASK = RETURN_BIT | MAX_NODE_NUMBER
_MAC_PREFIX = b"\x02\x42\x0a\xff"
# of the next hop that does not exist (see mesh.py); it begins differently from all nodes' MACs
DUMMY_NEXT_HOP_MAC = b"\x02\x42\x0a\xfe\xff\xfe"


def mac_of_node(number: int) -> bytes:
    """Return the MAC of a node's link in the mesh."""
    return _MAC_PREFIX + number.to_bytes(2, "big")


def node_of_mac(mac: bytes) -> int:
    """Return the number of the node with this MAC, 0 if it belongs to no node."""
    return int.from_bytes(mac[4:], "big") if len(mac) == 6 and mac.startswith(_MAC_PREFIX) else 0


def mark_of_node(number: int) -> int:
    """Return the mark of flows that came in through a node."""
    return RETURN_BIT | number


def link_address(network: str, number: int) -> str:
    """Return the address of a node's link in the mesh. Number 0 is the next hop that does not exist.

    Raises:
        InvalidArgument: the subnet is too small for the number.
    """
    whole = ipaddress.IPv4Network(network)
    if number >= whole.num_addresses:
        raise InvalidArgument(
            f"the setting mesh_network, {network}, has no address for node {number}: give every node a /16"
        )
    return str(whole[number])


class MeshLink(Struct):
    """This node's link `ing0`: its number, its address for VXLAN (None to follow the route), and the UDP port.

    `mtu_bytes` 0: as the path between the nodes allows. `is_encrypted`: it sends through WireGuard.
    """

    number: int
    local: str | None
    port: int
    mtu_bytes: int = 0
    is_encrypted: bool = False
    vni: int = DEFAULT_FIRST_VNI


class MeshState(Struct):
    """The desired mesh. Without a link, the node is on its own.

    `remotes`: the addresses of the other nodes, by number. `routes`: the node of each task elsewhere, by its address.
    """

    link: MeshLink | None = None
    remotes: dict[int, str] = {}
    routes: dict[str, int] = {}


def desired_mesh(ingress: IngressState, data_path: DataPath, node_number: int) -> MeshState:
    """Return the desired mesh, which is empty until this node has a number and knows others."""
    addresses = {peer.node_number: peer.address for peer in data_path.peers if peer.node_number and peer.address}
    own = addresses.pop(node_number, None)
    if not node_number or not addresses:
        return MeshState()
    routes = {
        backend.address: backend.node_number
        for backends in (*(port.backends for port in ingress.all_ports), ingress.endpoints)
        for backend in backends
        if backend.node_number in addresses
    }
    for backend in ingress.endpoints:
        if backend.node_number == node_number:
            routes.pop(backend.address, None)
    return MeshState(
        link=MeshLink(number=node_number, local=own, port=data_path.port or DEFAULT_PORT, vni=data_path.mesh_vni),
        remotes=dict(sorted(addresses.items())),
        routes=routes,
    )


def encrypted_mesh(mesh: MeshState, local: str, hosts: Mapping[int, str], mtu_bytes: int) -> MeshState:
    """Return a mesh as it goes through WireGuard. Nodes without an address there are left out.

    Args:
        mesh: the same mesh unencrypted; it must have a link.
        local: this node's WireGuard address.
        hosts: those of the other nodes, by number.
        mtu_bytes: of the link.
    """
    link = mesh.link
    assert link is not None, "there is nothing to encrypt"
    return MeshState(
        link=replace(link, local=local, mtu_bytes=mtu_bytes, is_encrypted=True),
        remotes={number: hosts[number] for number in mesh.remotes if number in hosts},
        routes={address: number for address, number in mesh.routes.items() if number in hosts},
    )


def active_peers(ingress: IngressState, node_number: int, others: Collection[int]) -> frozenset[int]:
    """Return the nodes that this one exchanges traffic with: those that have tasks and, if it has any itself, all."""
    with_tasks = {endpoint.node_number for endpoint in ingress.endpoints}
    return frozenset(others) if node_number in with_tasks else frozenset(with_tasks & set(others))


class MeshChanges(Struct):
    """How to get from one MeshState to another with the same link: what to add, and what to remove afterwards."""

    remotes: dict[int, str] = {}
    routes: dict[str, int] = {}
    removed_remotes: tuple[int, ...] = ()
    removed_routes: dict[str, int] = {}

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to change."""
        return not (self.remotes or self.routes or self.removed_remotes or self.removed_routes)


def mesh_changes(actual: MeshState, wanted: MeshState) -> MeshChanges:
    """Return the changes that lead from one state to the other."""
    return MeshChanges(
        remotes={number: host for number, host in wanted.remotes.items() if actual.remotes.get(number) != host},
        routes={address: number for address, number in wanted.routes.items() if actual.routes.get(address) != number},
        removed_remotes=tuple(sorted(actual.remotes.keys() - wanted.remotes.keys())),
        removed_routes={address: actual.routes[address] for address in actual.routes.keys() - wanted.routes.keys()},
    )
