"""The drivers of logs and volumes that services need, and the nodes that have them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState


def missing_drivers(nodes: Iterable[Node], specs: Sequence[ServiceSpec]) -> dict[str, str]:
    """Return the reasons why no ready node can run a service, by name of the service."""
    known = tuple(nodes)
    return {spec.name: text for spec in specs for each in drivers_of(spec) if (text := missing_driver(known, *each))}


def missing_driver(nodes: Iterable[Node], kind: str, driver: str) -> str:
    """Return that no ready node has a driver; empty if one has it, or if none reports any."""
    available = {
        (plugin.type, plugin.name)
        for node in nodes
        if node.status.state == NodeState.READY
        for plugin in node.description.plugins
    }
    if not available or _is_among(kind, driver, available):
        return ""
    known = ", ".join(sorted(name for other, name in available if other == kind))
    return f'no node has the {kind.lower()} driver "{driver}"; use one of {known}'


def has_drivers(node: Node, drivers: Iterable[tuple[str, str]]) -> bool:
    """Whether a node has drivers, each given as kind and name. One that reports none at all may have any."""
    available = {(plugin.type, plugin.name) for plugin in node.description.plugins}
    return not available or all(_is_among(kind, driver, available) for kind, driver in drivers)


def _is_among(kind: str, driver: str, available: set[tuple[str, str]]) -> bool:
    name = driver.removeprefix("docker.io/")
    return (kind, name) in available or (kind, f"{name}:latest") in available


def drivers_of(spec: ServiceSpec) -> tuple[tuple[str, str], ...]:
    """Return kind and name of the drivers that a service names, except for those that every node has."""
    template = spec.task_template
    found = [("Log", template.log_driver.name)] if template.log_driver is not None else []
    for mount in template.container_spec.mounts if template.container_spec is not None else ():
        options = mount.volume_options
        if options is not None and options.driver_config is not None:
            found.append(("Volume", options.driver_config.name))
    return tuple((kind, driver) for kind, driver in found if driver not in ("", "json-file", "local", "none"))
