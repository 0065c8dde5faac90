"""Looks up the services, secrets and configs of routes in the store."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from shoal.core.routes.addresses import WILDCARD
from shoal.core.routes.labels import ACME_BY_DNS, AUTOMATIC, Routing, routing_of
from shoal.core.routes.settings import RouteSettings
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.objects import Config, Secret, Service
from shoal.model.specs import ServiceSpec


class RouteView(SwarmView, Protocol):
    def routed_hosts(self) -> Iterable[str]:
        """Return the host names of all routes."""

    def services_of_host(self, host: str) -> tuple[Service, ...]:
        """Return the services with a route for a host name."""

    def secret_named(self, name: str) -> Secret | None:
        """Return a secret by its name."""

    def config_named(self, name: str) -> Config | None:
        """Return a config by its name."""

    def port_user(self, protocol: str, published_port: int, mode: str) -> Service | None:
        """Return a service that uses a published port."""


def routings_of_host(view: RouteView, host: str) -> list[tuple[Service, Routing]]:
    """Return the services of a host name, oldest first. Should two have one address, the first gets it."""
    services = sorted(view.services_of_host(host), key=lambda each: (each.meta.created_version, each.id))
    return [(each, routing) for each in services if (routing := routing_of(each.spec.labels)) is not None]


def certificate_source(view: RouteView, host: str, settings: RouteSettings) -> tuple[str, Secret | None]:
    """Return where the certificate of a host name comes from, as in the label, and its secret if it has one."""
    for service, routing in routings_of_host(view, host):
        if routing.certificate != AUTOMATIC:
            return settings.source_of(host, routing.certificate), find_secret(
                view, service.spec, routing.certificate_secret
            )
    return settings.source_of(host, AUTOMATIC), None


def find_secret(view: RouteView, spec: ServiceSpec, name: str) -> Secret | None:
    """Return the secret that a label names. In a stack, that is the stack's own if it has one."""
    return next(filter(None, map(view.secret_named, _full_names(spec, name))), None)


def find_config(view: RouteView, spec: ServiceSpec, name: str) -> Config | None:
    return next(filter(None, map(view.config_named, _full_names(spec, name))), None)


def _full_names(spec: ServiceSpec, name: str) -> tuple[str, ...]:
    stack = spec.labels.get(NAMESPACE_LABEL)
    return (f"{stack}_{name}", name) if stack and name else (name,)


def is_ordered_by_dns(view: RouteView, host: str) -> bool:
    """Whether an order for a host name uses the DNS-01 challenge."""
    return host.startswith(WILDCARD) or any(each.certificate == ACME_BY_DNS for _, each in routings_of_host(view, host))
