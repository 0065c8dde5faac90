"""Finds overlay networks that hide hosts: their subnets overlap routes of a node's host.

If an overlay has 10.0.1.0/24 and so has the hosts' private network, its containers can't reach a server at 10.0.1.5.
"""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Iterable

from shoal.core.networks.kinds import is_overlay
from shoal.model.findings import causes
from shoal.model.objects import Network, Node
from shoal.model.status.finding import Finding, listed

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
    for network in sorted(filter(is_overlay, networks), key=lambda network: network.spec.name):
        for subnet in (ipaddress.IPv4Network(text) for text in network.subnets if ":" not in text):
            for route, names in routes:
                if subnet.overlaps(route):
                    found.append(_finding(network, subnet, route, sorted(names)))
    return tuple(found)


def _finding(
    network: Network, subnet: ipaddress.IPv4Network, route: ipaddress.IPv4Network, names: list[str]
) -> Finding:
    return causes.OVERLAPPING_SUBNET.about(
        network.spec.name,
        network.meta.created_at_ns,
        id=network.id,
        subnet=subnet,
        route=route,
        nodes=listed(names, MAX_NODES_NAMED),
        ingress=network.spec.name if network.spec.ingress else "",
        is_risk=route.prefixlen < subnet.prefixlen,
    )
