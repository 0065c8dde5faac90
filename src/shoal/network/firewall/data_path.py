"""The rules that admit only nodes to the port of VXLAN, which believes whoever sends to it. Pure.

Containers may not send there. That holds for every destination, as a node accepts VXLAN on all of its addresses and the
others know only one, and for replies, as a client can choose its own port.

Other programs of the host may use the same port for networks of their own. Their ids are below the swarm's first one.
"""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple

from shoal.lib.addresses import without_mapping
from shoal.model.netstate import DataPath
from shoal.network.ingress.mesh_state import DEFAULT_PORT
from shoal.network.kernel.nfnetlink import Batch, element
from shoal.network.kernel.nft import elements
from shoal.network.settings import KernelNames

Address = IPv4Address | IPv6Address
# RFC 7348: after the 8 bytes of UDP come a byte of flags, which says that there is an id, three more, and the id
_IS_VXLAN, _VNI = "@th,64,8 & 0x08 == 0x08", "@th,96,24"


class DataPathRules(NamedTuple):
    """`port`: 0 outside a swarm. `lower_vnis`: ids below `first_vni` that users have given to the swarm's networks."""

    port: int = 0
    first_vni: int = 0
    lower_vnis: frozenset[int] = frozenset()
    sources: frozenset[Address] = frozenset()


def data_path_rules(path: DataPath, node_number: int, vnis: Iterable[int]) -> DataPathRules:
    """`vnis`: of the networks that this node knows."""
    if not node_number and not path.peers:
        return DataPathRules()
    return DataPathRules(
        port=path.port or DEFAULT_PORT,
        first_vni=path.mesh_vni,
        lower_vnis=frozenset(vni for vni in vnis if 0 < vni < path.mesh_vni),
        sources=frozenset(_sources(path)),
    )


def _sources(path: DataPath) -> Iterator[Address]:
    for peer in path.peers:
        for text in (peer.address, *peer.other_sources):
            # a node says these of itself, and must not break the rules of all others
            with contextlib.suppress(ValueError):
                yield ipaddress.ip_address(without_mapping(text).partition("%")[0])


def render(names: KernelNames, rules: DataPathRules) -> str:
    """Return sets and chains for the `entry` table."""
    if not rules.port:
        return ""
    ipv4, ipv6 = (sorted(str(each) for each in rules.sources if each.version == version) for version in (4, 6))
    own = "".join(f"    {_VNI} {vni} drop\n" for vni in sorted(rules.lower_vnis))
    return f"""  set nodes4 {{
    type ipv4_addr
{elements(ipv4)}  }}
  set nodes6 {{
    type ipv6_addr
{elements(ipv6)}  }}
  chain data_path {{
    type filter hook prerouting priority -300; policy accept;
    udp dport {rules.port} iifname "{names.host_link}" drop
    udp dport {rules.port} iifgroup {{ {names.open_group}, {names.internal_group} }} drop
  }}
  chain from_stranger {{
{own}    {_IS_VXLAN} {_VNI} < {rules.first_vni} accept
    drop
  }}
  chain data_path_input {{
    type filter hook input priority -10; policy accept;
    udp dport {rules.port} ip saddr != @nodes4 goto from_stranger
    udp dport {rules.port} ip6 saddr != @nodes6 goto from_stranger
  }}
"""


def change_sources(batch: Batch, before: frozenset[Address], after: frozenset[Address]) -> None:
    for addresses, change in ((before - after, batch.delete_elements), (after - before, batch.add_elements)):
        for version in (4, 6):
            change(f"nodes{version}", [element(each.packed) for each in addresses if each.version == version])
