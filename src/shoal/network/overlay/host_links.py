"""This host's own links to the networks that only it has: their gateways.

    a container's namespace ═══ br0 in the network's namespace ── host0 ═══ shlMARK-ID in the host's namespace

As with Docker, the host has the gateway's address, so it reaches containers by theirs, and they reach what listens on
the host. The link has the name that was asked for with `com.docker.network.bridge.name`, or is also known by the one
that Docker would give its bridge. If the host has a bridge with that name, the link becomes a port of it. The network's
bridge stays in its own namespace, where the host's settings for bridges don't apply (ADR 0002). What may pass is
decided by the host's `entry` table, which knows these links by their group.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

from ipaddress import IPv4Network

import structlog

from shoal.model.netstate import Overlay
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, rtnetlink
from shoal.network.kernel.netlink import Socket
from shoal.network.overlay_state import is_ipv4, mac_of_addresses

_log = structlog.get_logger(__name__)

INNER_LINK = "host0"
# of the MAC, which must differ from the bridge's own
MAC_PREFIX = b"\x02\x44"
# what Docker calls a network's bridge: this and the beginning of the id
DOCKER_PREFIX, DOCKER_ID_LENGTH = "br-", 12


def name_of(ingress: IngressSandbox, overlay: Overlay) -> str:
    """Return the name of the host's link to a network."""
    chosen = "" if bridge_of(ingress, overlay) else overlay.host_link
    return chosen or ingress.names.network_link(overlay.network_id, overlay.internal)


def bridge_of(ingress: IngressSandbox, overlay: Overlay) -> int:
    """Return the index of the host's own bridge that a network is connected to, 0 if there is none."""
    links, name = ingress.host_links, overlay.host_link
    is_bridge = bool(name) and rtnetlink.link_kind(links, name) == rtnetlink.BRIDGE_KIND
    return rtnetlink.link_index(links, name) if is_bridge else 0


def mac_of(overlay: Overlay) -> bytes:
    """Return the MAC that the host has on a network."""
    return MAC_PREFIX + (mac_of_addresses(overlay.gateways) or bytes(6))[2:]


def connect(ingress: IngressSandbox, overlay: Overlay, links: Socket, bridge_index: int, mtu_bytes: int) -> bool:
    """Link the host to a network, or complete what exists. A failure is logged: containers do without.

    Args:
        ingress: has the host's namespace.
        overlay: the network.
        links: a routing socket in the network's namespace.
        bridge_index: of the bridge there.
        mtu_bytes: of the network's links.

    Returns:
        Whether the host has the gateway's address there.
    """
    try:
        return _connect(ingress, overlay, links, bridge_index, mtu_bytes)
    except OSError as error:
        _log.warning(
            "this host cannot reach a network's containers by address", network=overlay.name, reason=str(error)
        )
        return False


def disconnect(ingress: IngressSandbox, network_id: str) -> None:
    """Delete the host's link to a network, whose id may be shortened, unless a user chose its name.

    It would go with the network's namespace, but some time later, and its route may be needed for another network.
    """
    names = (ingress.names.network_link(network_id, is_internal) for is_internal in (False, True))
    ingress.host_links.execute([rtnetlink.delete_link(name) for name in names])


def _connect(ingress: IngressSandbox, overlay: Overlay, links: Socket, bridge_index: int, mtu_bytes: int) -> bool:
    name, host_bridge = name_of(ingress, overlay), bridge_of(ingress, overlay)
    index = rtnetlink.link_index(ingress.host_links, name)
    if index and name == overlay.host_link and not rtnetlink.link_index(links, INNER_LINK):
        _log.warning(
            "this host cannot reach a network's containers by address: another program's interface has the name",
            network=overlay.name,
            interface=name,
        )
        return False
    if not index:
        taken = overlapped_route(
            overlay.subnets, rtnetlink.routed_networks(ingress.host_links, frozenset({host_bridge}))
        )
        if taken:
            _log.warning(
                "this host cannot reach a network's containers by address: it has a route that overlaps the subnet",
                network=overlay.name,
                route=taken,
            )
            return False
        links.execute(
            [
                rtnetlink.delete_link(INNER_LINK),
                rtnetlink.add_veth(INNER_LINK, name, ingress.host_netns, mtu_bytes, mac_of(overlay), bridge_index),
            ]
        )
        index = rtnetlink.link_index(ingress.host_links, name)
    pairs = [
        (gateway, int(subnet.partition("/")[2]))
        for gateway, subnet in zip(overlay.gateways, overlay.subnets, strict=False)
        if gateway
    ]
    if host_bridge:
        _join_bridge(ingress, name, index, host_bridge, pairs)
        return any(is_ipv4(gateway) for gateway, _ in pairs)
    has_ipv6 = not all(is_ipv4(gateway) for gateway, _ in pairs)
    namespace.write_sysctl(f"net/ipv6/conf/{name}/disable_ipv6", "0" if has_ipv6 else "1")
    names = ingress.names
    ingress.host_links.execute(
        [
            # before it is up, so that the rules for it apply to the first packet
            rtnetlink.set_group(index, names.internal_group if overlay.internal else names.open_group),
            rtnetlink.add_alternative_name(index, f"{DOCKER_PREFIX}{overlay.network_id[:DOCKER_ID_LENGTH]}"),
            rtnetlink.set_up(index),
            *(rtnetlink.add_address(index, gateway, bits) for gateway, bits in pairs),
        ]
    )
    return any(is_ipv4(gateway) for gateway, _ in pairs)


def _join_bridge(ingress: IngressSandbox, name: str, index: int, bridge: int, gateways: list[tuple[str, int]]) -> None:
    """Make a link a port of the host's own bridge, which has the gateways' addresses and keeps its own group."""
    namespace.write_sysctl(f"net/ipv6/conf/{name}/disable_ipv6", "1")
    ups = [rtnetlink.set_master(index, bridge), rtnetlink.set_up(index), rtnetlink.set_up(bridge)]
    ingress.host_links.execute([*ups, *(rtnetlink.add_address(bridge, gateway, bits) for gateway, bits in gateways)])


def overlapped_route(subnets: tuple[str, ...], routed: list[IPv4Network]) -> str:
    """Return a route of the host that a link to these subnets would take traffic from, empty if there is none.

    A wider route does no harm, as the narrower one wins: so Docker's hosts behave, too.
    """
    for subnet in map(IPv4Network, filter(is_ipv4, subnets)):
        for route in routed:
            if route.overlaps(subnet) and route.prefixlen >= subnet.prefixlen:
                return str(route)
    return ""
