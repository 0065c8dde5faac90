"""Which published ports anybody may reach, and which of them lead to a database. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address

from shoal.core.databases.servers import server_at_port
from shoal.core.services.database_images import server_of
from shoal.core.services.port_addresses import addresses_of
from shoal.language.port_addresses import PortKey, port_key
from shoal.model.specs import PortConfig, ServiceSpec


def public_ports(spec: ServiceSpec) -> Iterator[PortConfig]:
    for port in spec.endpoint_spec.ports if spec.endpoint_spec is not None else ():
        addresses = addresses_of(spec, port)
        if not addresses or any(ip_address(each).is_global for each in addresses):
            yield port


def database_at(spec: ServiceSpec, port: PortConfig) -> str:
    """Return the name of the database that a port seems to lead to, or nothing."""
    server = server_of(spec)
    if server is None or not server.has_only_private_ports:
        server = server_at_port(port.target_port)
    return server.name if server is not None else ""


def key_of(port: PortConfig) -> PortKey:
    return port_key(port.protocol, port.published_port, port.target_port)


def port_text(port: PortConfig) -> str:
    protocol = "" if port.protocol in ("", "tcp") else f"/{port.protocol}"
    return (
        f"port {port.published_port}{protocol}" if port.published_port else f"a port for {port.target_port}{protocol}"
    )


def closing_advice(port: PortConfig) -> str:
    return (
        "other services need no published port, so remove it, "
        f"or write 127.0.0.1:{port.published_port or ''}:{port.target_port} in its Compose file"
    )
