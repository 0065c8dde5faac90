"""Rules for networks whose containers other hosts reach at their own addresses. Pure.

Packets pass the host by its own link to such a network, in both directions.

| the network                   | other hosts reach                  | and see                   |
| gateway mode `routed`         | published ports, and ping          | the containers' addresses |
| mode `nat-unprotected`        | everything                         | the node's address        |
| with `allow-direct-routing`   | published ports                    | the node's address        |
| with trusted interfaces       | the same, through these links only | the node's address        |

Whoever reaches published ports there reaches everything if another firewall has given the packets the accepted mark.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

from shoal.lib.addresses import version_of
from shoal.model.base import Struct
from shoal.model.netstate import Overlay, SandboxRequest
from shoal.network.kernel.nft import elements, nat_chains

# the word for a version of IP in rules, its type of addresses, and its ICMP
_FAMILIES = {4: ("ip", "ipv4_addr", "icmp"), 6: ("ip6", "ipv6_addr", "icmpv6")}


class DirectAccess(Struct):
    """What is open. Subnets are in CIDR form, and all tuples are sorted.

    Attributes:
        routed: subnets whose addresses are not translated.
        masqueraded: subnets for IPv4 that leave by the host's link, each with the address that it is translated
            to; empty: the node's usual one.
        unprotected: subnets with every port open.
        public: subnets whose `ports` everybody reaches.
        trusted: subnets whose `ports` are reached through one link of the host, each with such a link.
        ports: published ones: address, protocol and number.
    """

    routed: tuple[str, ...] = ()
    masqueraded: tuple[tuple[str, str], ...] = ()
    unprotected: tuple[str, ...] = ()
    public: tuple[str, ...] = ()
    trusted: tuple[tuple[str, str], ...] = ()
    ports: tuple[tuple[str, str, int], ...] = ()


def direct_access(overlays: Iterable[Overlay], requests: Iterable[SandboxRequest]) -> DirectAccess:
    """Return what is open on a node with these networks and tasks."""
    subnets = sorted(
        ((subnet, each) for each in overlays if each.has_host and not each.internal for subnet in each.subnets),
        key=lambda pair: pair[0],
    )
    routed = tuple(subnet for subnet, each in subnets if version_of(subnet) in each.routed_versions)
    public = tuple(subnet for subnet, each in subnets if subnet in routed or each.allows_direct_routing)
    opened = {
        (each.network_id, version_of(subnet)) for subnet, each in subnets if subnet in public or each.trusted_interfaces
    }
    ports = {
        (address.partition("/")[0], port.protocol, port.target_port)
        for request in (requests if opened else ())
        for link in request.overlays
        for address in link.addresses
        if (link.network_id, version_of(address)) in opened
        for port in request.host_ports
        # a port that was published on one address, such as 127.0.0.1, isn't meant for everyone
        if not port.host_address or ipaddress.ip_address(port.host_address).is_unspecified
        if port.ip_version in (0, version_of(address))
    }
    return DirectAccess(
        routed=routed,
        masqueraded=tuple(
            (subnet, each.source_address)
            for subnet, each in subnets
            if each.has_own_exit and version_of(subnet) == 4 and subnet not in routed
        ),
        unprotected=tuple(subnet for subnet, each in subnets if version_of(subnet) in each.unprotected_versions),
        public=public,
        trusted=tuple((subnet, name) for subnet, each in subnets for name in each.trusted_interfaces),
        ports=tuple(sorted(ports)),
    )


def render_sets(access: DirectAccess) -> str:
    """Return the sets that the rules use."""
    text = ""
    for version, (_, kind, _) in _FAMILIES.items():
        subnets = elements([subnet for subnet in access.routed if version_of(subnet) == version])
        ports = elements([" . ".join(map(str, port)) for port in access.ports if version_of(port[0]) == version])
        text += f"""  set routed{version} {{
    type {kind}
    flags interval
{subnets}  }}
  set opened{version} {{
    type {kind} . inet_proto . inet_service
{ports}  }}
"""
    return text


def render_entry(access: DirectAccess, group: int, mark: tuple[int, int] | None = None) -> str:
    """Return the rules for packets to such networks, from other hosts and from containers on other networks.

    Args:
        access: what is open.
        group: of this host's links to its networks.
        mark: value and mask of the mark with which packets reach unpublished ports.
    """
    matches = [f"{_FAMILIES[version_of(subnet)][0]} daddr {subnet}" for subnet in access.unprotected]
    for subnet, interface in (*((subnet, "") for subnet in access.public), *access.trusted):
        version = version_of(subnet)
        word = _FAMILIES[version][0]
        to_subnet = f"{word} daddr {subnet}" + (f' iifname "{interface}"' if interface else "")
        matches.append(f"{to_subnet} {word} daddr . meta l4proto . th dport @opened{version}")
        if mark is not None:
            matches.append(f"{to_subnet} meta mark & {mark[1]:#x} == {mark[0] & mark[1]:#x}")
    if not matches:
        return ""
    rules = [f"{match} {verdict}" for match in matches for verdict in ("ct direction original jump incoming", "accept")]
    rules += [
        f"{word} daddr @routed{version} {icmp} type echo-request accept"
        for version, (word, _, icmp) in _FAMILIES.items()
    ]
    rules.append(f"iifgroup {group} ct direction reply accept")
    return "".join(f"    oifgroup {group} {rule}\n" for rule in rules)


def render_exit(access: DirectAccess, group: int) -> str:
    """Return the rules for IPv4 that leaves such networks."""
    subnets = ", ".join(subnet for subnet in (*access.routed, *dict(access.masqueraded)) if version_of(subnet) == 4)
    match = f"iifgroup {group} ip saddr {{ {subnets} }}"
    return f"    {match} ct direction original jump outgoing\n    {match} accept\n" if subnets else ""


def render_translation(access: DirectAccess, group: int) -> str:
    """Return the chain that gives IPv4 from such networks the node's address."""
    if not access.masqueraded:
        return ""
    rules = "".join(
        f"    iifgroup {group} ip saddr {subnet} " + (f"snat ip to {source}\n" if source else "masquerade\n")
        for subnet, source in access.masqueraded
    )
    return nat_chains("postrouting", 100, rules, "own_exits")
