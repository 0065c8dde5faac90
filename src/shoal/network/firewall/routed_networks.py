"""Rules for networks whose containers have addresses that other hosts know (gateway mode `routed`). Pure.

Packets pass the host unchanged, in both directions, by its own link to the network. From outside, only published ports
are reached, and echo requests are answered.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.network.kernel.nft import elements


class RoutedNetworks(Struct):
    """The subnets of such networks (CIDR), and published ports there: address, protocol and number."""

    subnets: tuple[str, ...] = ()
    ports: tuple[tuple[str, str, int], ...] = ()


def render_sets(routed: RoutedNetworks) -> str:
    """Return the sets that the rules use."""
    text = ""
    for version, kind in ((4, "ipv4_addr"), (6, "ipv6_addr")):
        is_ipv6 = version == 6
        subnets = elements([subnet for subnet in routed.subnets if (":" in subnet) == is_ipv6])
        ports = elements([" . ".join(map(str, port)) for port in routed.ports if (":" in port[0]) == is_ipv6])
        text += f"""  set routed{version} {{
    type {kind}
    flags interval
{subnets}  }}
  set opened{version} {{
    type {kind} . inet_proto . inet_service
{ports}  }}
"""
    return text


def render_exit(group: int) -> str:
    """Return the rules for packets that leave such networks. `group`: of this host's links to its networks."""
    return f"""    iifgroup {group} ip saddr @routed4 ct direction original jump outgoing
    iifgroup {group} ip saddr @routed4 accept
"""


def render_entry(group: int) -> str:
    """Return the rules for packets to such networks, from other hosts and from containers on other networks."""
    return f"""    oifgroup {group} ip daddr . meta l4proto . th dport @opened4 ct direction original jump incoming
    oifgroup {group} ip daddr . meta l4proto . th dport @opened4 accept
    oifgroup {group} ip daddr @routed4 icmp type echo-request accept
    oifgroup {group} ip6 daddr . meta l4proto . th dport @opened6 ct direction original jump incoming
    oifgroup {group} ip6 daddr . meta l4proto . th dport @opened6 accept
    oifgroup {group} ip6 daddr @routed6 icmpv6 type echo-request accept
    iifgroup {group} oifgroup {group} ct direction reply accept
"""
