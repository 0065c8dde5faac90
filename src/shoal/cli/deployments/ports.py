"""Says which ports a deployment opens to everybody.

`ports: ["5432:5432"]` is a convenience on a laptop. In a swarm, it puts the database on the internet. Only the
deployment that opens a port says so, so that the line is read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from shoal.cli.stacks.state import CurrentStack
from shoal.compose.stack import Stack
from shoal.core.effects.addresses import opened_beside_routes, opened_databases
from shoal.core.services.public_ports import closing_advice, key_of, port_text, public_ports
from shoal.core.settings.service import HTTPS, is_routed
from shoal.errors import InvalidArgument
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import replace
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.stacks.effects import Effect
from shoal.model.status.finding import listed


def opened_ports(current: CurrentStack, stack: Stack) -> Iterator[str]:
    """Yield a phrase for each service with ports that become public."""
    for spec, ports in _newly_public(current, stack):
        where = "its nodes" if all(port.publish_mode == "host" for port in ports) else "every node"
        yield f"{listed([port_text(port) for port in ports])} of {spec.name} to everybody, on {where}"


def port_effects(current: CurrentStack, stack: Stack) -> Iterator[Effect]:
    """Yield each port that becomes public for a database or beside a route, unless the file says so."""
    live = _specs_with_ports(service["Spec"] for service in current.by_kind["service"].values())
    wanted = _specs_with_ports(stack.services.values())
    beside_routes = opened_beside_routes(live, wanted) if wanted and _has_route(current, stack) else ()
    for name, port, effect in (*opened_databases(live, wanted), *beside_routes):
        if (name, key_of(port)) not in stack.ports_meant_public:
            protocol = "" if port.protocol in ("", "tcp") else f"/{port.protocol}"
            meant = f"0.0.0.0:{port.published_port or ''}:{port.target_port}{protocol}"
            remedy = f"{closing_advice(port)}; if it is meant for everybody, write {meant}"
            yield replace(
                effect, remedy=remedy, service=name, topic="port", detail=f"{port.published_port}/{port.protocol}"
            )


def _has_route(current: CurrentStack, stack: Stack) -> bool:
    """The swarm may read Traefik's labels of all services, and then marks the stored ones."""
    marked = {name for name, each in current.by_kind["service"].items() if _is_routed_by_traefik(each["Spec"])}
    with suppress(InvalidArgument):
        return any(name in marked or is_routed(spec["Labels"]) for name, spec in stack.services.items())
    # the leader refuses that label
    return False


def _is_routed_by_traefik(spec: ReadOnlyJson) -> bool:
    labels = spec.get("Labels") or {}
    return not HTTPS.is_set(labels) and is_routed(labels)


def _specs_with_ports(specs: Iterable[ReadOnlyJson]) -> list[ServiceSpec]:
    return [msgspec.convert(spec, ServiceSpec) for spec in specs if (spec.get("EndpointSpec") or {}).get("Ports")]


def _newly_public(current: CurrentStack, stack: Stack) -> Iterator[tuple[ServiceSpec, list[PortConfig]]]:
    for name, desired in stack.services.items():
        if desired["EndpointSpec"].get("Ports"):
            deployed = current.by_kind["service"].get(name, {}).get("Spec", {})
            before = set(public_ports(msgspec.convert(deployed, ServiceSpec)))
            spec = msgspec.convert(desired, ServiceSpec)
            ports = [port for port in public_ports(spec) if port not in before]
            if ports:
                yield spec, ports
