"""Published ports that are limited to some addresses of the nodes, by the label `shoal.port-addresses`. Pure.

It is a label because Docker's clients drop unknown fields of a port whenever they update a service, which would open
the port to everyone.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.services.extensions import PORT_ADDRESSES
from shoal.errors import InvalidArgument
from shoal.language.port_addresses import PortKey, parse_port_addresses, port_key
from shoal.model.specs import PortConfig, ServiceSpec


def port_addresses(labels: Mapping[str, str]) -> Mapping[PortKey, tuple[str, ...]]:
    """Parse the label. Raises InvalidArgument."""
    try:
        return parse_port_addresses(labels.get(PORT_ADDRESSES, ""))
    except ValueError as error:
        raise InvalidArgument(f"service label {PORT_ADDRESSES}: {error}") from None


def addresses_of(spec: ServiceSpec, port: PortConfig) -> tuple[str, ...]:
    """Return the only addresses of one of a service's ports, whose number may have been chosen since; none: all."""
    limits = port_addresses(spec.labels)
    if not limits:
        return ()
    own = limits.get(port_key(port.protocol, port.published_port, port.target_port))
    if own is not None:
        return own
    by_target = limits.get(port_key(port.protocol, 0, port.target_port), ())
    return () if by_target and port in _ports(spec) else by_target


def host_mode_addresses(spec: ServiceSpec) -> dict[PortKey, tuple[str, ...]]:
    """Return the limits of the ports in host mode. A node applies these when it creates a task's container."""
    limits = port_addresses(spec.labels)
    ports = (port for port in _ports(spec) if port.publish_mode == "host") if limits else ()
    keys = (port_key(port.protocol, port.published_port, port.target_port) for port in ports)
    return {key: limits[key] for key in keys if key in limits}


def _ports(spec: ServiceSpec) -> tuple[PortConfig, ...]:
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
