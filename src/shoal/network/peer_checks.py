"""Checks the paths to other nodes for `shoal doctor`: through the routing mesh, and through WireGuard.

A check is made in the network's worker thread, which knows the state. Its `run` takes up to 2 s, needs no state and may
be called in any thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
from collections.abc import Collection, Mapping

from shoal.lib.supervise import gather
from shoal.model.base import replace
from shoal.model.netstate import DataPath, Peer
from shoal.model.status.diagnosis import PathFacts, PeerFacts, WireGuardPeerFacts
from shoal.model.status.paths import PathState
from shoal.network.ingress import mesh_link
from shoal.network.ingress.mesh import IngressMesh
from shoal.network.ingress.mesh_state import link_address
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import icmp_probe, namespace
from shoal.network.paths.watch import PathWatch
from shoal.network.wireguard.mesh import WireGuardMesh

NO_MESH = "this node has no mesh with the others"


async def run_checks(mesh: MeshCheck, wireguard: WireGuardCheck, port: int, wireguard_port: int) -> PathFacts:
    """Run both checks at once."""
    peers, wireguard_peers = await gather(asyncio.to_thread(mesh.run), asyncio.to_thread(wireguard.run))
    return PathFacts(
        port=port,
        peers=peers,
        secret_port=wireguard_port,
        secret_refusal=wireguard.port_refusal,
        secret_peers=wireguard_peers,
    )


def watched_facts(
    mesh: MeshCheck, wireguard: WireGuardCheck, watch: PathWatch, port: int, wireguard_port: int
) -> PathFacts:
    """Answer both checks from what the watch of the paths knows, without sending anything."""
    plain: dict[int, icmp_probe.PeerReply] = {}
    encrypted: dict[int, icmp_probe.PeerReply] = {}
    for path in watch.paths():
        replies = encrypted if path.is_encrypted else plain
        replies[path.node_number] = icmp_probe.PeerReply(
            answers=path.state != PathState.BROKEN, passes_full_size=not path.state.fails, skew_ms=watch.skew_ms(path)
        )
    return PathFacts(
        port=port, peers=mesh.answer(plain), secret_port=wireguard_port, secret_peers=wireguard.answer(encrypted)
    )


class MeshCheck:
    """Checks all other nodes through the routing mesh. Without a mesh it sends nothing, and says why."""

    def __init__(self, ingress: IngressSandbox, mesh: IngressMesh, data_path: DataPath, number: int) -> None:
        self._peers = [peer for peer in data_path.peers if peer.node_number != number]
        self._network = ingress.settings.mesh_network
        self._reachable = mesh.reachable
        self._refusal = mesh.error or NO_MESH
        self._channel: socket.socket | None = None
        self._mtu_bytes = 0
        link = mesh_link.read_link(ingress.sandbox_links, ingress.names.mesh_link) if self._reachable else None
        if link is not None:
            self._mtu_bytes = link.mtu_bytes
            with namespace.entered(ingress.netns, ingress.host_netns):
                self._channel = icmp_probe.open_socket(ingress.names.mesh_link)

    def run(self) -> tuple[PeerFacts, ...]:
        """Return what was found out about each node."""
        replies: dict[int, icmp_probe.PeerReply] = {}
        if self._channel is not None:
            addresses = {
                peer.node_number: link_address(self._network, peer.node_number)
                for peer in self._peers
                if peer.node_number in self._reachable
            }
            replies = icmp_probe.probe(self._channel, addresses, self._mtu_bytes)
        return tuple(self._facts_of(peer, replies.get(peer.node_number)) for peer in self._peers)

    def answer(self, replies: Mapping[int, icmp_probe.PeerReply]) -> tuple[PeerFacts, ...]:
        """Instead of `run`. A node that could be probed, but hasn't been yet, is left out."""
        if self._channel is not None:
            self._channel.close()
        judged = [
            peer for peer in self._peers if peer.node_number in replies or peer.node_number not in self._reachable
        ]
        return tuple(self._facts_of(peer, replies.get(peer.node_number)) for peer in judged)

    def _facts_of(self, peer: Peer, reply: icmp_probe.PeerReply | None) -> PeerFacts:
        if reply is None:
            return PeerFacts(node_number=peer.node_number, address=peer.address, refusal=self._refusal)
        return PeerFacts(
            node_number=peer.node_number,
            address=peer.address,
            answers=reply.answers,
            carries_whole=reply.passes_full_size,
            mtu_bytes=self._mtu_bytes,
            skew_ms=reply.skew_ms,
        )


class WireGuardCheck:
    """Checks through WireGuard the nodes with which this one shares encrypted networks.

    `port_refusal`: why nothing can listen on the WireGuard port, empty if something can.
    """

    def __init__(
        self, ingress: IngressSandbox, wireguard: WireGuardMesh, data_path: DataPath, node_numbers: Collection[int]
    ) -> None:
        settings = ingress.settings
        peers = [peer for peer in data_path.peers if peer.node_number in node_numbers]
        self._addresses = {
            peer.node_number: link_address(settings.wireguard_network, peer.node_number)
            for peer in peers
            if peer.wireguard_key
        }
        self._facts = [
            WireGuardPeerFacts(
                node_number=peer.node_number,
                address=peer.address,
                port=peer.wireguard_port,
                has_key=bool(peer.wireguard_key),
                mtu_bytes=wireguard.mtu_bytes,
            )
            for peer in peers
        ]
        # a link that is up has the port itself
        may_test_port = wireguard.public_key and not wireguard.is_up
        self.port_refusal = _bind_error(settings.wireguard_port) if may_test_port else ""
        self._mtu_bytes = wireguard.mtu_bytes
        self._channel: socket.socket | None = None
        if wireguard.is_up and self._addresses:
            # the link may have gone a moment ago
            with contextlib.suppress(OSError), namespace.entered(ingress.wireguard.netns, ingress.host_netns):
                self._channel = icmp_probe.open_socket(ingress.names.wireguard_link)

    def run(self) -> tuple[WireGuardPeerFacts, ...]:
        """Return what was found out about each node."""
        if self._channel is None:
            return tuple(self._facts)
        return self._with(icmp_probe.probe(self._channel, self._addresses, self._mtu_bytes))

    def answer(self, replies: Mapping[int, icmp_probe.PeerReply]) -> tuple[WireGuardPeerFacts, ...]:
        """Instead of `run`. A node that could be probed, but hasn't been yet, is left out."""
        if self._channel is None:
            return tuple(self._facts)
        self._channel.close()
        return tuple(facts for facts in self._with(replies) if facts.node_number in replies or not facts.has_key)

    def _with(self, replies: Mapping[int, icmp_probe.PeerReply]) -> tuple[WireGuardPeerFacts, ...]:
        return tuple(
            replace(facts, answers=reply.answers, carries_whole=reply.passes_full_size)
            if (reply := replies.get(facts.node_number)) is not None
            else facts
            for facts in self._facts
        )


def _bind_error(port: int) -> str:
    """Return why a UDP port cannot be used, empty if it can."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as trying:
        try:
            trying.bind(("", port))
        except OSError as error:
            return "another program has it" if error.errno == errno.EADDRINUSE else str(error)
    return ""
