"""Routes as `GET /shoal/routes` shows them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.dispatch.routes import routes_of
from shoal.core.routes.findings import CertificateStatus
from shoal.core.routes.options import RouteOptions
from shoal.lib.json_types import Json
from shoal.lib.units import format_time
from shoal.model.route_steps import ForwardAuth, HashedLogin
from shoal.model.routes import HttpRoute
from shoal.model.status.finding import FAILURE, Finding
from shoal.model.status.kinds import CERTIFICATE, GATEWAY, ROUTE
from shoal.store.view import View


def route_views(view: View, statuses: Iterable[CertificateStatus], findings: Iterable[Finding]) -> list[Json]:
    """Return all routes, sorted, each with the findings about it."""
    by_host = {status.host: status for status in statuses}
    by_service: dict[str, list[Finding]] = {}
    for finding in findings:
        for name in dict.fromkeys(finding.services):
            by_service.setdefault(name, []).append(finding)
    shown = [
        _route_view(route, by_host[route.host])
        | {"Errors": list(_errors(route, by_service.get(route.service_name, ())))}
        for service in sorted(view.services(), key=lambda each: (each.meta.created_version, each.id))
        for route in routes_of(view, service)
    ]
    return sorted(shown, key=lambda each: each["Address"])


def _errors(route: HttpRoute, findings: Iterable[Finding]) -> Iterator[str]:
    for each in findings:
        cause = each.reason
        if each.kind == GATEWAY:
            yield f"{each.check}: {cause}"
        elif each.kind == CERTIFICATE and each.subject == route.host and each.severity == FAILURE:
            yield f"certificate: {cause}"
        # that it has no task shows in the list of its tasks
        elif each.kind == ROUTE and route.address in each.addresses and (route.targets or each.severity != FAILURE):
            yield cause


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
        "Authentication": route.logins is not None or any(isinstance(step, HashedLogin) for step in route.steps),
        "ForwardAuth": [step.service for step in route.steps if isinstance(step, ForwardAuth)],
        "Options": RouteOptions(steps=route.steps, hsts=route.hsts, compresses=route.compresses).describe(),
        "Certificate": {
            "Source": status.source,
            "Issuer": certificate.issuer if certificate is not None else None,
            "NotBefore": format_time(certificate.not_before_ns) if certificate is not None else None,
            "NotAfter": format_time(certificate.not_after_ns) if certificate is not None else None,
            "Failures": status.failures,
            "NextAttempt": format_time(status.retry_at_ns) if status.retry_at_ns else None,
        },
    }
