"""The configuration of the WireGuard mesh, derived from the swarm's nodes, and its text for `wg`. Pure.

Each node has an address in the mesh that follows from its number. The VXLANs of encrypted networks send to these
addresses only.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.errors import Unavailable
from shoal.model.base import Struct, replace
from shoal.model.netstate import DataPath
from shoal.network.ingress.mesh_state import link_address
from shoal.network.settings import NetworkSettings

# what WireGuard adds to a packet over IPv6, which is more than over IPv4: 40 + 8 + 32
WIREGUARD_OVERHEAD_BYTES = 80
VXLAN_OVERHEAD_BYTES = 50
# routers forget a silent UDP flow after as little as 30 s
KEEPALIVE_SECONDS = 25


class WireGuardPeer(Struct):
    """Another node: its public key, the host and UDP port where it listens, and its address in the mesh."""

    key: str
    host: str
    port: int
    address: str


class WireGuardConfig(Struct):
    """This node's address in the mesh, its UDP port, and its peers in the order of their numbers.

    `is_behind_nat`: the others know it by an address that isn't its own, so it must keep the way to itself open.
    """

    address: str
    port: int
    peers: tuple[WireGuardPeer, ...] = ()
    is_behind_nat: bool = False


def desired_config(data_path: DataPath, node_number: int, settings: NetworkSettings) -> WireGuardConfig:
    """Return the configuration. Nodes that have announced no key are left out.

    Raises:
        Unavailable: this node has no number yet.
    """
    if not node_number:
        raise Unavailable("this node has no number in the swarm yet: it cannot carry encrypted networks")
    peers = (
        WireGuardPeer(
            key=peer.wireguard_key,
            host=peer.address,
            port=peer.wireguard_port,
            address=link_address(settings.wireguard_network, peer.node_number),
        )
        for peer in sorted(data_path.peers, key=lambda peer: peer.node_number)
        if peer.wireguard_key and peer.node_number != node_number
    )
    return WireGuardConfig(
        address=link_address(settings.wireguard_network, node_number),
        port=settings.wireguard_port,
        peers=tuple(peers),
    )


def peers_to_handshake(
    before: WireGuardConfig | None, after: WireGuardConfig, has_new_key: bool, in_use: Collection[str]
) -> list[str]:
    """Return the addresses of the peers with which a new handshake is due.

    Args:
        before: the previous configuration.
        after: the current one.
        has_new_key: this node's own key has changed.
        in_use: the addresses of the nodes that this one exchanges traffic with; the others can wait.
    """
    known = {peer.address: peer.key for peer in before.peers} if before is not None else {}
    return [
        peer.address
        for peer in after.peers
        if peer.address in in_use and (has_new_key or known.get(peer.address) != peer.key)
    ]


def published_key(data_path: DataPath, node_number: int) -> str:
    """Return this node's public key as the managers have sent it, empty if they have not."""
    return next((peer.wireguard_key for peer in data_path.peers if peer.node_number == node_number), "")


def published_address(data_path: DataPath, node_number: int) -> str:
    """Return the address at which other nodes look for this one, empty if the managers have not sent it."""
    return next((peer.address for peer in data_path.peers if peer.node_number == node_number), "")


def parse_endpoints(dump: str) -> dict[str, tuple[str, int]]:
    """Return the host and port to which the link sends for each mesh address, from the output of `wg show dump`."""
    endpoints = {}
    # the first line describes the link itself
    for line in dump.splitlines()[1:]:
        _, _, endpoint, allowed, *_ = line.split("\t")
        host, _, port = endpoint.rpartition(":")
        if port.isdecimal():
            endpoints[allowed.partition("/")[0]] = host.strip("[]"), int(port)
    return endpoints


def parse_peers_without_handshake(dump: str) -> frozenset[str]:
    """Return the mesh addresses of the peers that have never completed a handshake, from the same output."""
    peers = (line.split("\t") for line in dump.splitlines()[1:])
    return frozenset(allowed.partition("/")[0] for _, _, _, allowed, handshake_at, *_ in peers if handshake_at == "0")


def with_learned_ports(
    config: WireGuardConfig, before: WireGuardConfig | None, endpoints: Mapping[str, tuple[str, int]]
) -> WireGuardConfig:
    """Return the configuration with the ports from which peers were last heard: behind NAT, no other leads to them.

    A port is kept across new keys and restarts of the daemon, until the peer announces another host or port.
    """
    announced = {peer.address: peer.port for peer in before.peers} if before is not None else {}

    def learned(peer: WireGuardPeer) -> WireGuardPeer:
        host, port = endpoints.get(peer.address, ("", 0))
        is_same = host == peer.host and announced.get(peer.address, peer.port) == peer.port
        return replace(peer, port=port) if is_same else peer

    return replace(config, peers=tuple(map(learned, config.peers)))


def mesh_addresses(data_path: DataPath, node_number: int, settings: NetworkSettings) -> dict[int, str]:
    """Return the mesh addresses of the other nodes that have announced a key, by number."""
    return {
        peer.node_number: link_address(settings.wireguard_network, peer.node_number)
        for peer in data_path.peers
        if peer.wireguard_key and peer.node_number != node_number
    }


def encrypted_mtu_bytes(plain_mtu_bytes: int) -> int:
    """Return the MTU of an encrypted network on a path where an unencrypted one has this MTU."""
    return plain_mtu_bytes - WIREGUARD_OVERHEAD_BYTES


def render_configuration(config: WireGuardConfig, private_key: str) -> str:
    """Return the input for `wg syncconf`."""
    lines = ["[Interface]", f"PrivateKey = {private_key}", f"ListenPort = {config.port}"]
    for peer in config.peers:
        host = f"[{peer.host}]" if ":" in peer.host else peer.host
        lines += ["[Peer]", f"PublicKey = {peer.key}", f"Endpoint = {host}:{peer.port}"]
        lines.append(f"AllowedIPs = {peer.address}/32")
        if config.is_behind_nat:
            lines.append(f"PersistentKeepalive = {KEEPALIVE_SECONDS}")
    return "\n".join(lines) + "\n"
