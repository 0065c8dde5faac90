"""The way out of the networks that only this host has: from their gateways into the ingress sandbox.

    a container's namespace ═══ br0 in the network's namespace ── exit0 ═══ viaXXXX in the ingress sandbox

A container's default route leads to the network's gateway, as with Docker. Packets to the gateway itself reach this
host (host_links.py). A rule on the bridge hands all others to the sandbox, so that there is one way out of this host
and one way in (ADR 0002). Towards the host, the sandbox translates the container's address to one from the subnet of
`gw0`, as if the container had a link there. Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import hashlib

import structlog

from shoal.errors import Unavailable
from shoal.model.netstate import Overlay
from shoal.network.ingress.port_rules import EXIT_LINKS
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, nft, rtnetlink
from shoal.network.kernel.netlink import Socket
from shoal.network.overlay import host_links
from shoal.network.overlay_state import is_ipv4, mac_of_addresses

_log = structlog.get_logger(__name__)

INNER_LINK = "exit0"
MAC_PREFIX = b"\x02\x45"
TABLE = "shoal_exit"


def connect(
    ingress: IngressSandbox,
    overlay: Overlay,
    links: Socket,
    netns: int,
    bridge_index: int,
    mtu_bytes: int,
    has_gateway: bool,
) -> int:
    """Link a network to the sandbox, or complete what exists.

    Args:
        ingress: has the sandbox.
        overlay: the network.
        links: a routing socket in the network's namespace.
        netns: a descriptor of that namespace.
        bridge_index: of the bridge there.
        mtu_bytes: of the network's links.
        has_gateway: whether this host has the gateway's address on the network; otherwise the sandbox takes it.

    Returns:
        The index of the sandbox's end. 0: containers need links of their own to the sandbox, since the network has no
        gateway or its own way out, or the kernel no rules for bridges.
    """
    gateway = next((each for each in overlay.gateways if each and is_ipv4(each)), "")
    if not gateway or overlay.internal or overlay.has_own_exit:
        if rtnetlink.link_index(links, INNER_LINK):
            # the daemon's settings have changed
            with namespace.entered(netns, ingress.host_netns):
                nft.load(ingress.settings.nft_command, nft.delete_table("bridge", TABLE))
            links.execute([rtnetlink.delete_link(INNER_LINK)])
        return 0
    name = EXIT_LINKS + hashlib.sha256(overlay.network_id.encode()).hexdigest()[:12]
    try:
        index = rtnetlink.link_index(ingress.sandbox_links, name)
        if not index:
            mac = MAC_PREFIX + (mac_of_addresses(overlay.gateways) or bytes(6))[2:]
            with namespace.entered(netns, ingress.host_netns):
                is_shared = bool(host_links.bridge_of(ingress, overlay))
                nft.load(ingress.settings.nft_command, render(overlay, mac, is_shared))
            links.execute(
                [
                    rtnetlink.delete_link(INNER_LINK),
                    rtnetlink.add_veth(INNER_LINK, name, ingress.netns, mtu_bytes, mac, bridge_index),
                ]
            )
            index = rtnetlink.link_index(ingress.sandbox_links, name)
        own = (rtnetlink.delete_address if has_gateway else rtnetlink.add_address)(index, gateway, 32)
        ingress.sandbox_links.execute([own, rtnetlink.set_up(index)])
    except (OSError, Unavailable) as error:
        _log.warning("containers of a network get links of their own to the outside", reason=str(error))
        return 0
    return index


def render(overlay: Overlay, mac: bytes, is_shared: bool = False) -> str:
    """Return the ruleset for a network's namespace.

    Args:
        overlay: the network.
        mac: the sandbox's there.
        is_shared: the gateway is a bridge of the host, whose MAC may change with its ports.
    """
    subnets = ", ".join(filter(is_ipv4, overlay.subnets))
    to_gateway = f"ether daddr {host_links.mac_of(overlay).hex(':')}"
    if is_shared:
        to_gateway = (
            f'iifname != {{ "{host_links.INNER_LINK}", "{INNER_LINK}" }} ether daddr & 01:00:00:00:00:00 == 0:0:0:0:0:0'
        )
    body = f"""  chain outgoing {{
    type filter hook prerouting priority -300; policy accept;
    {to_gateway} ip daddr != {{ {subnets} }} ether daddr set {mac.hex(":")}
  }}
"""
    return nft.replace_table("bridge", TABLE, body)
