"""The numbers of a task's ports in host mode."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.containers.container import Container
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.network.free_ports import find_free_port


def choose_host_ports(spec: ServiceSpec) -> tuple[PortConfig, ...]:
    """Give each port a free number, unless it has one."""
    chosen = []
    for port in _in_host_mode(spec):
        protocol = port.protocol or "tcp"
        chosen.append(replace(port, protocol=protocol, published_port=port.published_port or find_free_port(protocol)))
    return tuple(chosen)


def host_ports_of(container: Container, spec: ServiceSpec) -> tuple[PortConfig, ...]:
    """Return the ports with the numbers that a container has got."""
    # a port with several addresses is there once for each
    numbers = dict.fromkeys((port.protocol, port.published_port) for port in container.config.host_ports)
    return tuple(
        replace(port, protocol=protocol, published_port=number)
        for port, (protocol, number) in zip(_in_host_mode(spec), numbers, strict=False)
    )


def _in_host_mode(spec: ServiceSpec) -> list[PortConfig]:
    return [port for port in (spec.endpoint_spec.ports if spec.endpoint_spec else ()) if port.publish_mode == "host"]
