"""Finds overlay networks that hide hosts: their subnets overlap routes of a node's host."""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Iterable

from shoal.core.networks.kinds import is_overlay
from shoal.model.objects import Network, Node
from shoal.model.status.finding import FAILURE, RISK, Finding, listed
from shoal.model.status.kinds import SUBNET

MAX_NODES_NAMED = 3


def subnet_findings(networks: Iterable[Network], nodes: Iterable[Node]) -> tuple[Finding, ...]:
    """Return a finding for each pair of overlapping subnet and route, with the nodes that have the route.

    A route wider than the subnet, like one to a company's entire 10.0.0.0/8, may be unavoidable and unused at these
    addresses, so it is reported as a risk only.
    """
    hosts: defaultdict[str, list[str]] = defaultdict(list)
    for node in nodes:
        for text in node.description.routed_networks:
            hosts[text].append(node.description.hostname or node.id)
    routes = [(ipaddress.IPv4Network(text), names) for text, names in sorted(hosts.items())]
    found = []
    for network in sorted(filter(is_overlay, networks), key=lambda each: each.spec.name):
        for subnet in (ipaddress.IPv4Network(text) for text in network.subnets if ":" not in text):
            for route, names in routes:
                if subnet.overlaps(route):
                    severity = RISK if route.prefixlen < subnet.prefixlen else FAILURE
                    found.append(_finding(network, subnet, route, sorted(names), severity))
    return tuple(found)


def _finding(
    network: Network, subnet: ipaddress.IPv4Network, route: ipaddress.IPv4Network, names: list[str], severity: str
) -> Finding:
    return Finding(
        kind=SUBNET,
        subject_id=f"{network.id}/{subnet}/{route}",
        subject=network.spec.name,
        since_ns=network.meta.created_at_ns,
        over_text=f"network {network.spec.name} no longer overlaps the route {route}",
        check=f"network {network.spec.name}",
        severity=severity,
        text=f"network {network.spec.name}: its subnet {subnet} overlaps the route {route} of "
        f"{listed(names, MAX_NODES_NAMED)}: "
        "its containers can't reach hosts at those addresses",
        remedy="remove and recreate the network: it gets a subnet that no node has a route to"
        + (" (docker network create --ingress -d overlay ingress)" if network.spec.ingress else ""),
    )
