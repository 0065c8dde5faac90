"""What a task uses on its node: reserved resources and host ports."""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec


class HostRequirements(Struct):
    """Reservations (limits don't count, as in Docker), and host ports as pairs of protocol and number."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic: tuple[tuple[str, int], ...] = ()
    host_ports: tuple[tuple[str, int], ...] = ()


def needs_of(spec: ServiceSpec, service: Service | None) -> HostRequirements:
    """Return the requirements of a task of `spec`, including ports allocated to the service."""
    requirements = spec.task_template.resources
    reserved = requirements.reservations if requirements else None
    generic = []
    for resource in reserved.generic_resources if reserved else ():
        if resource.discrete_resource_spec:
            discrete = resource.discrete_resource_spec
            generic.append((str(discrete.get("Kind", "")), int(discrete.get("Value", 0))))
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    if service is not None and service.endpoint.ports:
        ports = service.endpoint.ports
    return HostRequirements(
        nano_cpus=reserved.nano_cpus if reserved else 0,
        memory_bytes=reserved.memory_bytes if reserved else 0,
        generic=tuple(generic),
        host_ports=tuple(
            (port.protocol or "tcp", port.published_port)
            for port in ports
            if port.publish_mode == "host" and port.published_port
        ),
    )
