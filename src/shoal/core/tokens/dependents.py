"""Keeps a token from changing the swarm, or a service that it may not change, through what these depend on."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeVar

from shoal.core.routes.labels import routing_of
from shoal.core.routes.references import find_auth_service, served_routing
from shoal.core.routes.traefik.routers import definitions_in
from shoal.core.routes.view import RouteView, find_config, find_secret
from shoal.core.services.defaults import container_of
from shoal.core.settings.service import BACKUP_REPOSITORY
from shoal.core.settings.swarm import ACME_DNS, HEARTBEAT, NOTIFY, SWARM_REPOSITORY
from shoal.core.tokens.missing_rights import Need
from shoal.core.tokens.scope import TokenScope, image_references
from shoal.errors import InvalidArgument
from shoal.language.image_reference import parse_reference
from shoal.language.stack_labels import IMAGE_LABEL, NAMESPACE_LABEL
from shoal.model.objects import Service
from shoal.model.route_steps import ForwardAuth, Maintenance
from shoal.model.specs import ConfigSpec, SecretSpec, ServiceSpec

StepKind = TypeVar("StepKind", ForwardAuth, Maintenance)


class Dependents:
    """`is_protected`: whether a service is of another stack, or has more than the token may have."""

    def __init__(self, view: RouteView, scope: TokenScope, is_protected: Callable[[Service], bool]) -> None:
        self._view = view
        self._scope = scope
        self._is_protected = is_protected

    def of_tag(self, name: str) -> Iterator[Need]:
        """Yield what stands in the way of moving a tag: protected services would take it with their next update."""
        tag = full_tag(name)
        for service in self._view.services():
            if tag in map(full_tag, _movable_images(service.spec)) and self._is_protected(service):
                yield self._used_by("its tag", service)

    def of_payload(self, spec: SecretSpec | ConfigSpec) -> Iterator[Need]:
        """Yield what stands in the way of a new secret or config, or of new data."""
        view, is_secret = self._view, isinstance(spec, SecretSpec)
        stored = view.secret_named(spec.name) if is_secret else view.config_named(spec.name)
        if stored is not None and spec.data in (b"", stored.spec.data):
            return
        if is_secret:
            yield from self._of_swarm_secret("Name", spec.name)
        names_in = self._secret_names if is_secret else self._config_names
        for service in view.services():
            if spec.name.lower() in map(str.lower, names_in(service.spec)) and self._is_protected(service):
                yield self._used_by("Data", service)

    def of_service(self, spec: ServiceSpec) -> Iterator[Need]:
        """Yield what stands in the way of a service's new secrets, middlewares and name."""
        stored = self._view.service_named(spec.name)
        for name in (each.secret_name for each in container_of(spec).secrets):
            if (needs := list(self._of_swarm_secret("Secrets", name))) and not self._is_mounted_already(name):
                yield from needs
        yield from self._of_middlewares(spec, stored)
        if stored is None:
            yield from self._of_new_name(spec.name)

    def _is_mounted_already(self, name: str) -> bool:
        reachable = (each.spec for each in self._scope.own_services if not self._is_protected(each))
        return any(secret.secret_name == name for spec in reachable for secret in container_of(spec).secrets)

    def _of_swarm_secret(self, field: str, name: str) -> Iterator[Need]:
        cluster = self._view.cluster()
        labels = cluster.spec.labels if cluster is not None else {}
        repositories = (BACKUP_REPOSITORY.of(each.spec.labels) for each in self._view.services())
        if name.lower() in map(str.lower, (SWARM_REPOSITORY.of(labels), *repositories)):
            yield Need(field, "repository", name, "which backups refer to")
        accounts = (NOTIFY.of(labels)[1], HEARTBEAT.of(labels), ACME_DNS.of(labels).partition(":")[2])
        if name.lower() in map(str.lower, accounts):
            yield Need(field, "secret", name, "which a setting of the swarm refers to")

    def _of_middlewares(self, spec: ServiceSpec, stored: Service | None) -> Iterator[Need]:
        """Middlewares are shared by name, so a definition can replace or break another service's guard."""
        before, after = definitions_in([stored.spec.labels] if stored else []), definitions_in([spec.labels])
        changed = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
        for service in self._view.services() if changed else ():
            routing = routing_of(service.spec.labels)
            if routing is not None and (names := routing.borrowed & changed) and self._is_protected(service):
                yield from (Need("the route's middleware", "middleware", name) for name in sorted(names))

    def _of_new_name(self, name: str) -> Iterator[Need]:
        """Forward authentication prefers a service of its own stack, and a name to an alias."""
        view = self._view
        routed = {each.id: each for host in view.routed_hosts() for each in view.services_of_host(host)}
        for service in routed.values():
            for step in self._steps(service.spec, ForwardAuth):
                closest = _in_stack(service.spec, step.service)
                is_named = name.lower() in (closest.lower(), step.service.lower()) and not view.service_named(closest)
                if is_named and find_auth_service(view, service.spec, step.service) and self._is_protected(service):
                    yield self._used_by("Name", service)

    def _secret_names(self, spec: ServiceSpec) -> Iterator[str]:
        """Yield the secrets that a service uses, and the names that its routes would prefer to these."""
        yield from (each.secret_name for each in container_of(spec).secrets)
        routing = routing_of(spec.labels)
        for name in filter(None, (routing.login_secret, routing.certificate_secret) if routing else ()):
            found = find_secret(self._view, spec, name)
            yield from (_in_stack(spec, name), found.spec.name if found else name)

    def _config_names(self, spec: ServiceSpec) -> Iterator[str]:
        yield from (each.config_name for each in container_of(spec).configs)
        for name in (step.config for step in self._steps(spec, Maintenance) if step.config):
            found = find_config(self._view, spec, name)
            yield from (_in_stack(spec, name), found.spec.name if found else name)

    def _steps(self, spec: ServiceSpec, kind: type[StepKind]) -> list[StepKind]:
        routing, _ = served_routing(self._view, spec)
        return [step for step in (routing.steps if routing else ()) if isinstance(step, kind)]

    def _used_by(self, field: str, service: Service) -> Need:
        own = f"service {service.spec.name}, which has more than this token may have,"
        user = own if self._scope.owns(service) else "a service of another stack"
        return Need(field, "", f"{user} uses it: choose another name, or ask an administrator")


def _in_stack(spec: ServiceSpec, name: str) -> str:
    return f"{spec.labels.get(NAMESPACE_LABEL, '')}_{name}"


def _movable_images(spec: ServiceSpec) -> Iterator[str]:
    """Clients append a digest to a tag, and updates look that tag up again unless a stack's file has the digest."""
    for reference in image_references(spec):
        name, _, digest = reference.partition("@")
        has_tag = ":" in name.rpartition("/")[2]
        if not digest or (has_tag and "@" not in spec.labels.get(IMAGE_LABEL, "")):
            yield name


def full_tag(reference: str) -> str:
    """Return one spelling for each tag, such as `shop/app:latest`; an invalid reference as it is."""
    try:
        return parse_reference(reference).with_default_tag().familiar
    except InvalidArgument:
        return reference
