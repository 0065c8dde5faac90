"""Says which ports a deployment opens to everybody.

`ports: ["5432:5432"]` is a convenience on a laptop. In a swarm, it puts the database on the internet. Only the
deployment that opens a port says so, so that the line is read.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from shoal.cli.stacks.state import CurrentStack
from shoal.compose.stack import Stack
from shoal.core.services.public_ports import closing_advice, database_at, port_text, public_ports
from shoal.model.deployments import Remark
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.status.finding import listed


def opened_ports(current: CurrentStack, stack: Stack) -> Iterator[str]:
    """Yield a phrase for each service with ports that become public."""
    for spec, ports in _newly_public(current, stack):
        where = "its nodes" if all(port.publish_mode == "host" for port in ports) else "every node"
        yield f"{listed([port_text(port) for port in ports])} of {spec.name} to everybody, on {where}"


def opened_databases(current: CurrentStack, stack: Stack) -> Iterator[Remark]:
    """Yield a warning for each port of a database that becomes public."""
    for spec, ports in _newly_public(current, stack):
        for port in ports:
            if database := database_at(spec, port):
                text = f"{port_text(port)} makes {database} public, past the hosts' firewalls; {closing_advice(port)}"
                yield Remark(name=spec.name, text=text, topic="port", detail=f"{port.published_port}/{port.protocol}")


def _newly_public(current: CurrentStack, stack: Stack) -> Iterator[tuple[ServiceSpec, list[PortConfig]]]:
    for name, desired in stack.services.items():
        if desired["EndpointSpec"].get("Ports"):
            deployed = current.by_kind["service"].get(name, {}).get("Spec", {})
            before = set(public_ports(msgspec.convert(deployed, ServiceSpec)))
            spec = msgspec.convert(desired, ServiceSpec)
            ports = [port for port in public_ports(spec) if port not in before]
            if ports:
                yield spec, ports
