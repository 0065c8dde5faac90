"""Published ports that are limited to some addresses of the nodes, by the label `shoal.port-addresses`. Pure.

It is a label because Docker's clients drop unknown fields of a port whenever they update a service, which would open
the port to everyone.
"""

from __future__ import annotations

from shoal.core.settings.service import PORT_ADDRESSES
from shoal.language.port_addresses import PortKey, port_key
from shoal.model.specs import PortConfig, ServiceSpec


def addresses_of(spec: ServiceSpec, port: PortConfig) -> tuple[str, ...]:
    """Return the only addresses of one of a service's ports, whose number may have been chosen since; none: all."""
    limits = PORT_ADDRESSES.parse(spec.labels)
    if not limits:
        return ()
    own = limits.get(port_key(port.protocol, port.published_port, port.target_port))
    if own is not None:
        return own
    by_target = limits.get(port_key(port.protocol, 0, port.target_port), ())
    return () if by_target and port in _ports(spec) else by_target


def host_mode_addresses(spec: ServiceSpec) -> dict[PortKey, tuple[str, ...]]:
    """Return the limits of the ports in host mode. A node applies these when it creates a task's container."""
    limits = PORT_ADDRESSES.parse(spec.labels)
    ports = (port for port in _ports(spec) if port.publish_mode == "host") if limits else ()
    keys = (port_key(port.protocol, port.published_port, port.target_port) for port in ports)
    return {key: limits[key] for key in keys if key in limits}


def _ports(spec: ServiceSpec) -> tuple[PortConfig, ...]:
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
