"""Describes the paths to other nodes for `shoal doctor` and the node's own checks. `paths/watch.py` probes them."""

from __future__ import annotations

import errno
import socket
from collections.abc import Collection, Sequence

from shoal.model.base import replace
from shoal.model.netstate import Peer
from shoal.model.status.diagnosis import PathFacts, PeerFacts, WireGuardPeerFacts
from shoal.model.status.paths import PathState
from shoal.network.ingress import mesh_link
from shoal.network.ingress.mesh import IngressMesh
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.paths.watch import PathWatch
from shoal.network.wireguard.mesh import WireGuardMesh

NO_MESH = "this node has no mesh with the others"


def mesh_peers(ingress: IngressSandbox, mesh: IngressMesh, peers: Sequence[Peer]) -> tuple[PeerFacts, ...]:
    """Return what is known without a probe. Call it in the network's worker thread."""
    link = mesh_link.read_link(ingress.sandbox_links, ingress.names.mesh_link) if mesh.reachable else None
    return tuple(
        PeerFacts(node_number=peer.node_number, address=peer.address, mtu_bytes=link.mtu_bytes)
        if link is not None and peer.node_number in mesh.reachable
        else PeerFacts(node_number=peer.node_number, address=peer.address, refusal=mesh.error or NO_MESH)
        for peer in peers
    )


def wireguard_peers(
    wireguard: WireGuardMesh, peers: Sequence[Peer], node_numbers: Collection[int]
) -> tuple[WireGuardPeerFacts, ...]:
    """Like `mesh_peers`, for the nodes with which this one shares encrypted networks."""
    return tuple(
        WireGuardPeerFacts(
            node_number=peer.node_number,
            address=peer.address,
            port=peer.wireguard_port,
            has_key=bool(peer.wireguard_key),
            mtu_bytes=wireguard.mtu_bytes,
        )
        for peer in peers
        if peer.node_number in node_numbers
    )


def with_measurements(facts: PathFacts, watch: PathWatch, *, is_wireguard_up: bool) -> PathFacts:
    """Add what the watch has measured. A node that could be probed, but hasn't been yet, is left out."""
    paths = {(path.node_number, path.is_encrypted): path for path in watch.paths()}
    peers, encrypted_peers = [], []
    for peer in facts.peers:
        if peer.refusal:
            peers.append(peer)
        elif path := paths.get((peer.node_number, False)):
            answers, skew_ms = path.state != PathState.BROKEN, watch.skew_ms(path)
            measured = replace(peer, mtu_bytes=peer.mtu_bytes - watch.reduction_bytes(path), skew_ms=skew_ms)
            peers.append(replace(measured, answers=answers, carries_whole=not path.state.fails))
    for other in facts.secret_peers:
        if not other.has_key or not is_wireguard_up:
            encrypted_peers.append(other)
        elif path := paths.get((other.node_number, True)):
            answers = path.state != PathState.BROKEN
            smaller = replace(other, mtu_bytes=other.mtu_bytes - watch.reduction_bytes(path))
            encrypted_peers.append(replace(smaller, answers=answers, carries_whole=not path.state.fails))
    return replace(facts, peers=tuple(peers), secret_peers=tuple(encrypted_peers))


def wireguard_port_refusal(wireguard: WireGuardMesh, port: int) -> str:
    """Return why nothing can listen on WireGuard's port, empty if something can."""
    if wireguard.is_up or not wireguard.public_key:
        return ""  # a link that is up has the port itself
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as trying:
        try:
            trying.bind(("", port))
        except OSError as error:
            return "another program has it" if error.errno == errno.EADDRINUSE else str(error)
    return ""
