"""Refuses routes that couldn't be served, and changes of secrets that would break a route."""

from __future__ import annotations

from shoal.ca.web_certificates import read_bundle
from shoal.core.deployments.pruning import handover_partners
from shoal.core.routes.addresses import is_covered
from shoal.core.routes.admission import check_beside, check_routers, mentions_routes
from shoal.core.routes.labels import Routing, routing_of
from shoal.core.routes.logins import check_visible, logins_of
from shoal.core.routes.traefik.routers import UndefinedMiddleware
from shoal.core.routes.view import find_config, find_secret
from shoal.core.settings.service import HTTPS_AUTH, HTTPS_CERTIFICATE, HTTPS_MAINTENANCE
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.user_text import as_utf8, decode_text
from shoal.manager.routes.dns_account import check_dns_secret
from shoal.model.objects import Config, Secret, Service
from shoal.model.route_steps import MAX_PAGE_BYTES
from shoal.model.routes import WebCertificate
from shoal.model.specs import ServiceSpec
from shoal.store.view import View


def check_routes(view: View, spec: ServiceSpec) -> None:
    """Check a service's routes, and its ports beside those of others. Raises InvalidArgument."""
    if not mentions_routes(spec):
        return
    partners = handover_partners(view, spec)
    check_beside(view, spec, gone=partners)
    try:
        check_routers(spec, (each.spec for each in view.services() if each.spec.name not in partners))
    except UndefinedMiddleware:
        # Docker's client creates a stack's services in any order. Until the middleware exists, nobody gets in.
        if NAMESPACE_LABEL not in spec.labels or view.service_named(spec.name) is not None:
            raise
    routing = routing_of(spec.labels)
    if routing is None:
        return
    if name := _page_name(spec):
        if (config := find_config(view, spec, name)) is None:
            raise HTTPS_MAINTENANCE.refusal(f"there is no config {name}: create it first")
        _check_page(spec, config, config.spec.data)
    for label, name in _secrets_of(routing).items():
        secret = find_secret(view, spec, name)
        if secret is None:
            raise InvalidArgument(f"service label {label}: there is no secret {name}: create it first")
        try:
            _check_data(label, routing, secret.spec.data)
            # logins that are in use already keep working
            stored = view.by_name(Service, spec.name)
            if label == HTTPS_AUTH.label and not (stored and secret.id in route_secret_ids(view, stored.spec)):
                _check_new_logins(secret.spec.data)
        except InvalidArgument as error:
            raise InvalidArgument(f"service label {label}: secret {secret.spec.name}: {error.message}") from None


def check_route_secret(view: View, payload: Secret | Config, data: bytes | None) -> None:
    """Check the new data of a secret or config that routes may use; None: it is removed. Raises InvalidArgument."""
    check_dns_secret(view, payload, data)
    for service in view.services() if isinstance(payload, Config) else ():
        if (config := find_config(view, service.spec, _page_name(service.spec))) and config.id == payload.id:
            _check_page(service.spec, config, data)
    for service in view.services() if isinstance(payload, Secret) else ():
        routing = routing_of(service.spec.labels)
        for label, name in _secrets_of(routing).items() if routing is not None else ():
            used = find_secret(view, service.spec, name)
            if routing is not None and used is not None and used.id == payload.id:
                _check_change(service, label, routing, used, data)


def route_secret_ids(view: View, spec: ServiceSpec) -> list[str]:
    """Return the secrets that the routes of a spec use."""
    routing = routing_of(spec.labels)
    names = _secrets_of(routing).values() if routing is not None else ()
    return [secret.id for name in names if (secret := find_secret(view, spec, name)) is not None]


def _page_name(spec: ServiceSpec) -> str:
    return HTTPS_MAINTENANCE.of(spec.labels).partition(":")[2]


def _check_page(spec: ServiceSpec, config: Config, data: bytes | None) -> None:
    use = f"config '{config.spec.name}' is in use by the label {HTTPS_MAINTENANCE} of service {spec.name}"
    if data is None or len(data) > MAX_PAGE_BYTES:
        raise InvalidArgument(use if data is None else f"{use}, and a page may have at most {MAX_PAGE_BYTES} bytes")


def _check_change(service: Service, label: str, routing: Routing, secret: Secret, data: bytes | None) -> None:
    use = f"secret '{secret.spec.name}' is in use by the label {label} of service {service.spec.name}"
    if data is None:
        raise InvalidArgument(use)
    try:
        _check_data(label, routing, data)
        if label == HTTPS_AUTH.label:
            _check_new_logins(data)
    except InvalidArgument as error:
        raise InvalidArgument(f"{use}, which can't take the new data: {error.message}") from None


def certificate_for(host: str, data: bytes) -> WebCertificate:
    """Return the certificate in a secret's data. Raises InvalidArgument if there is none for this name."""
    try:
        certificate = read_bundle(as_utf8(data))
    except InvalidArgument as error:
        raise InvalidArgument(
            f"{error.message}; it needs a chain and its key, as from `cat fullchain.pem key.pem`"
        ) from None
    if not is_covered(host, certificate.names):
        raise InvalidArgument(f"its certificate is for {', '.join(certificate.names) or 'no name'}, not for {host}")
    return certificate


def _secrets_of(routing: Routing) -> dict[str, str]:
    names = {HTTPS_CERTIFICATE.label: routing.certificate_secret, HTTPS_AUTH.label: routing.login_secret}
    return {label: name for label, name in names.items() if name}


def _check_new_logins(data: bytes) -> None:
    check_visible(decode_text(data, "its content").encode())


def _check_data(label: str, routing: Routing, data: bytes) -> None:
    if label == HTTPS_AUTH.label:
        logins_of(as_utf8(data), "")
    else:
        for host in routing.hosts:
            certificate_for(host, data)
