"""Routes as `GET /shoal/routes` shows them."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.routes.findings import CertificateStatus, certificate_finding, gateway_findings, silence_text
from shoal.core.routes.targets import routes_of
from shoal.core.routes.view import routings_of_host
from shoal.lib.json_types import Json
from shoal.lib.units import format_time
from shoal.model.diagnosis import PROBLEM
from shoal.model.gateway import HttpRoute, RouteTraffic
from shoal.store.view import View


def route_views(
    view: View, statuses: Iterable[CertificateStatus], traffic: Iterable[RouteTraffic], now_ns: int
) -> list[Json]:
    """Return all routes, sorted. `traffic`: what this node's gateway has seen."""
    of_nodes = [f"{each.check}: {each.text}" for each in gateway_findings(view)]
    silent = {each.address: silence_text(each) for each in traffic}
    by_host: dict[str, dict[str, list[HttpRoute]]] = {}
    for service in view.services():
        for route in routes_of(view, service):
            by_host.setdefault(route.host, {}).setdefault(service.id, []).append(route)
    shown: list[Json] = []
    for status in statuses:
        finding = certificate_finding(status, now_ns)
        owners: dict[str, str] = {}
        for service, _ in routings_of_host(view, status.host):
            for route in by_host[status.host][service.id]:
                owner = owners.setdefault(route.address, route.service_name)
                ports = ", ".join(sorted({str(each.port) for each in route.targets}))
                errors = (
                    f"service {owner} had this route first" if owner != route.service_name else "",
                    f"certificate: {finding.text}" if finding.level == PROBLEM else "",
                    f"{silent[route.address]} on port {ports}" if silent.get(route.address) and ports else "",
                    *of_nodes,
                )
                shown.append(_route_view(route, status) | {"Errors": [each for each in errors if each]})
    return sorted(shown, key=lambda each: each["Address"])


def _route_view(route: HttpRoute, status: CertificateStatus) -> Json:
    certificate = status.certificate
    return {
        "Address": route.address,
        "Host": route.host,
        "Path": route.path or "/",
        "ServiceID": route.service_id,
        "Service": route.service_name,
        "Tasks": [{"ID": each.task_id, "Port": each.port, "Weight": each.weight} for each in route.targets],
        "Allow": route.allowed,
        "Authentication": route.logins is not None,
        "Certificate": {
            "Source": status.source,
            "Issuer": certificate.issuer if certificate is not None else None,
            "NotBefore": format_time(certificate.not_before_ns) if certificate is not None else None,
            "NotAfter": format_time(certificate.not_after_ns) if certificate is not None else None,
            "Failures": status.failures,
            "NextAttempt": format_time(status.retry_at_ns) if status.retry_at_ns else None,
        },
    }
