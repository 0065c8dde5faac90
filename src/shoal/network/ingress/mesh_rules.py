"""The rules that send replies back through the node by which a flow came in; mesh.py explains how. Pure.

They are in tables of their own, beside those of published ports: whole as text for `nft`, changes of nodes as batches.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable

from shoal.network.ingress.mesh_state import DUMMY_NEXT_HOP_MAC, RETURN_BIT, mac_of_node, mark_of_node
from shoal.network.ingress.port_rules import NodeAddresses
from shoal.network.kernel.nfnetlink import FAMILY_NETDEV, Batch, element, value
from shoal.network.kernel.nft import HANDSHAKE, LIMIT_SEGMENTS, elements, nat_chains, replace_table
from shoal.network.kernel.underlay import IPV4_TCP_BYTES
from shoal.network.settings import KernelNames


def _mac(raw: bytes) -> str:
    return raw.hex(":")


def render_mesh(names: KernelNames, addresses: NodeAddresses, numbers: Iterable[int], mtu_bytes: int) -> str:
    """Return the sandbox's table, which stores the entry node of each flow and puts its mark on the replies.

    The chain `refusal` does the same for what the sandbox itself sends: the `reject` of a flow to a task that is gone.
    Packets from an unknown MAC are dropped, as there would be no way back for the replies. TCP segments are limited to
    `mtu_bytes`, the MTU of the mesh's link, since a client may never get the error about a larger one.
    """
    numbers = sorted(numbers)
    marks = elements([f"{_mac(mac_of_node(number))} : {mark_of_node(number):#x}" for number in numbers])
    zones = elements([f"{_mac(mac_of_node(number))} : {number}" for number in numbers])
    mesh, bridge = f'"{names.mesh_link}"', f'"{names.sandbox_bridge}"'
    body = f"""  map node_mark {{
    type ether_addr : mark
{marks}  }}
  map node_zone {{
    typeof ether saddr : ct zone
{zones}  }}
  chain zone {{
    type filter hook prerouting priority -300; policy accept;
    iifname {mesh} ct original zone set ether saddr map @node_zone
  }}
  chain from_node {{
    ct direction original ct mark set ether saddr map @node_mark
    ct direction original ct mark 0 drop
  }}
  chain entry {{
    type filter hook prerouting priority -150; policy accept;
    iifname {mesh} goto from_node
    iifname {bridge} ct direction reply ct mark & {RETURN_BIT:#x} != 0 meta mark set ct mark
  }}
  chain refusal {{
    type route hook output priority -150; policy accept;
    ct direction reply ct mark & {RETURN_BIT:#x} != 0 meta mark set ct mark
  }}
  chain forward_from_node {{
    oifname {bridge} accept
    ct direction original meta l4proto tcp reject with tcp reset
    ct direction original reject
  }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    {HANDSHAKE} iifname {mesh} {LIMIT_SEGMENTS} {mtu_bytes - IPV4_TCP_BYTES}
    {HANDSHAKE} oifname {mesh} {LIMIT_SEGMENTS} {mtu_bytes - IPV4_TCP_BYTES}
    iifname {mesh} goto forward_from_node
  }}
"""
    body += nat_chains("postrouting", 100, f"    oifname {mesh} ip saddr {addresses.host_link_address} masquerade\n")
    return replace_table("ip", names.mesh_table, body)


def render_notrack(names: KernelNames, port: int) -> str:
    """Return the host's table that exempts VXLAN packets from connection tracking.

    The flows inside are tracked where they begin and end. Tracking the packets around them too, once as they leave and
    once as they arrive, would cost time and tell nothing new.

    The errors of `path_mtu.py` are exempt too. They quote no real packet, so strict firewalls drop them as invalid.

    Args:
        names: of the daemon.
        port: the data path's UDP port.
    """
    body = f"""  chain incoming {{
    type filter hook prerouting priority -300; policy accept;
    udp dport {port} fib daddr type local notrack
  }}
  chain outgoing {{
    type filter hook output priority -300; policy accept;
    udp dport {port} notrack
    oifname "lo" icmp type destination-unreachable icmp code frag-needed notrack
    oifname "lo" icmpv6 type packet-too-big notrack
  }}
"""
    return replace_table("inet", names.path_table, body)


def render_return_path(names: KernelNames, numbers: Iterable[int]) -> str:
    """Return the table at the egress of `ing0`, which ends with the link. Needs Linux 5.16."""
    entries = elements([f"{mark_of_node(number):#x} : {_mac(mac_of_node(number))}" for number in sorted(numbers)])
    dummy_next_hop = _mac(DUMMY_NEXT_HOP_MAC)
    body = f"""  map entry {{
    type mark : ether_addr
{entries}  }}
  chain egress {{
    type filter hook egress device "{names.mesh_link}" priority 0; policy accept;
    ether daddr {dummy_next_hop} ether daddr set meta mark map @entry
    ether daddr {dummy_next_hop} drop
  }}
"""
    return replace_table("netdev", names.mesh_table, body)


def mesh_batch(table: str, added: Iterable[int], removed: Iterable[int]) -> Batch:
    """Return the batch that adds nodes to the maps of `render_mesh`, and removes others."""
    batch = Batch(table)
    for numbers, change in ((sorted(removed), batch.delete_elements), (sorted(added), batch.add_elements)):
        marks = [element(mac_of_node(number), value(struct.pack("=I", mark_of_node(number)))) for number in numbers]
        zones = [element(mac_of_node(number), value(struct.pack("=H", number))) for number in numbers]
        change("node_mark", marks)
        change("node_zone", zones)
    return batch


def return_path_batch(table: str, added: Iterable[int], removed: Iterable[int]) -> Batch:
    """Return the batch that adds nodes to the map of `render_return_path`, and removes others."""
    batch = Batch(table, FAMILY_NETDEV)
    for numbers, change in ((sorted(removed), batch.delete_elements), (sorted(added), batch.add_elements)):
        marks = (struct.pack("=I", mark_of_node(number)) for number in numbers)
        change(
            "entry", [element(mark, value(mac_of_node(number))) for mark, number in zip(marks, numbers, strict=True)]
        )
    return batch
