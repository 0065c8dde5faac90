"""Reports the public ports that lead to a database, or past the login or the allow list of a route. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.routes.guards import restricts_access
from shoal.core.routes.labels import routing_of
from shoal.core.services.public_ports import closing_advice, database_at, port_text, public_ports
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.status.finding import Finding, listed
from shoal.model.status.remedies import RemedyStep


def exposure_findings(service: Service) -> Iterator[Finding]:
    spec = service.spec
    if ports := [port for port in public_ports(spec) if database_at(spec, port)]:
        names, advice = listed([port_text(each) for each in ports]), [RemedyStep(closing_advice(ports[0]))]
        yield causes.EXPOSED.about(service, ports=names, database=database_at(spec, ports[0]), advice=advice)
    elif ports := _unguarded_ports(spec):
        names, advice = listed([port_text(each) for each in ports]), [RemedyStep(closing_advice(ports[0]))]
        yield causes.UNGUARDED_PORT.about(service, ports=names, advice=advice)


def _unguarded_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Return the public ports that lead where a route with a login or an allow list does."""
    routing = routing_of(spec.labels)
    # 0 is whichever port the task listens on
    guarded = {options.port for options in routing.routes.values() if restricts_access(options)} if routing else set()
    tcp_ports = (port for port in public_ports(spec) if port.protocol in ("", "tcp"))
    return [port for port in tcp_ports if guarded & {0, port.target_port}]
