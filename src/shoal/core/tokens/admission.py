"""Finds what a `deploy` token may not write: whatever amounts to root on a node, or reaches beyond its stacks."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Protocol, TypeVar

from shoal.core.networks.kinds import OVERLAY_DRIVER, PREDEFINED, PREDEFINED_BY_NAME
from shoal.core.routes.labels import routing_of
from shoal.core.routes.references import find_auth_service
from shoal.core.routes.traefik.routers import definitions_in
from shoal.core.routes.view import RouteView, find_config, find_secret
from shoal.core.settings.service import BACKUP_REPOSITORY, DEPENDS_ON, SERVICE
from shoal.core.settings.setting import PREFIX
from shoal.core.settings.swarm import SWARM_REPOSITORY
from shoal.core.tokens.backups import retention_needs
from shoal.core.tokens.fields import SETTINGS, restricted_fields
from shoal.core.tokens.lifecycle import valid_token
from shoal.core.tokens.needs import Need, Refused
from shoal.core.tokens.scope import Owned, OwnedSpec, TokenScope, image_name, stack_of
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action, Create, PatchService, Remove, Replace
from shoal.model.containers.container import DEFAULT_CAPABILITIES
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Config, Network, Record, Secret, Service, StoreObject
from shoal.model.route_steps import ForwardAuth, Maintenance
from shoal.model.specs import NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.tokens import (
    ADMIN,
    AUDIT_NOTES,
    Token,
)

T = TypeVar("T", bound=StoreObject)
_TYPES: dict[str, type[Owned]] = {"service": Service, "network": Network, "secret": Secret, "config": Config}


class AdmissionView(RouteView, Protocol):
    def get(self, kind: type[T], id_: str) -> T | None: ...
    def by_name(self, kind: type[T], name: str) -> T | None: ...


def check_write(view: AdmissionView, token_name: str, actions: Sequence[Action], now_ns: int) -> None:
    """Check a log entry that a token has caused. Raises Forbidden."""
    first = actions[0].object if len(actions) == 1 and isinstance(actions[0], Create | Replace) else None
    # that a revoked token was refused is recorded in its name
    if isinstance(first, Record) and first.topic == AUDIT_NOTES.topic:
        return
    if (token := valid_token(view, token_name, now_ns)).role != ADMIN:
        Admission(view, token).check_actions(actions)


class Admission:
    def __init__(self, view: AdmissionView, token: Token) -> None:
        self._view = view
        self._scope = TokenScope(view, token)

    def check_actions(self, actions: Iterable[Action]) -> None:
        """Raises Refused. Other objects than those of stacks only change as a side effect."""
        for action in actions:
            if isinstance(action, Create | Replace) and isinstance(action.object, Owned):
                self._check_stored(self._view.get(type(action.object), action.object.id))
                # the request for a network is checked before the allocator completes it
                if not isinstance(action.object, Network):
                    self.check(action.object.spec)
            elif isinstance(action, Remove) and action.kind in _TYPES:
                self._check_owner(self._view.get(_TYPES[action.kind], action.id))
            elif isinstance(action, PatchService):
                self._check_stored(self._view.service(action.id))

    def check(self, spec: OwnedSpec) -> None:
        """Raises Refused."""
        if needs := self.unmet_needs_to_write(spec):
            raise Refused(f"{kind_of_spec(spec)} {spec.name}", needs)

    def _check_owner(self, stored: Owned | None) -> None:
        if stored is not None and not self._scope.owns(stored):
            raise Refused("an object of another stack would change", [Need("Labels", "", "ask an administrator")])

    def _check_stored(self, stored: Owned | None) -> None:
        self._check_owner(stored)
        if isinstance(stored, Service) and (needs := self.unmet_needs(stored.spec)):
            raise Refused(f"service {stored.spec.name} has more than this token may have", needs)

    def unmet_needs_to_write(self, spec: OwnedSpec) -> list[Need]:
        """Return what the token lacks to have a spec, and for what writing it would bring about."""
        effects = retention_needs(self._view, spec) if isinstance(spec, ServiceSpec) else ()
        return self.unmet_needs(spec) + [each for each in effects if not self._scope.is_granted(each.kind, each.name)]

    def unmet_needs(self, spec: OwnedSpec) -> list[Need]:
        needs = [
            *self._of_identity(spec),
            *(Need(path, "field", path.rpartition(".")[2]) for path in restricted_fields(spec)),
        ]
        if isinstance(spec, NetworkSpec) and spec.driver != OVERLAY_DRIVER:
            needs.append(Need("Driver", "", "tokens create only overlay networks"))
        if isinstance(spec, SecretSpec) and self._is_repository(spec):
            needs.append(Need("Name, which backups refer to,", "repository", spec.name))
        if isinstance(spec, ServiceSpec):
            container = spec.task_template.container_spec or ContainerSpec()
            needs += (*self._of_container(spec, container), *self._of_networks(spec, container))
            needs += (*self._of_labels(spec), *self._of_routes(spec, container))
        return [each for each in dict.fromkeys(needs) if not self._scope.is_granted(each.kind, each.name)]

    def _is_repository(self, spec: SecretSpec) -> bool:
        cluster = self._view.cluster()
        used = {BACKUP_REPOSITORY.of(each.spec.labels).lower() for each in self._view.services()}
        used.add(SWARM_REPOSITORY.of(cluster.spec.labels if cluster else {}).lower())
        return spec.name.lower() in used

    def _of_identity(self, spec: OwnedSpec) -> Iterator[Need]:
        stack, stored = stack_of(self._view, spec), self._view.by_name(_TYPES[kind_of_spec(spec)], spec.name)
        if not stack:
            yield Need(f"Labels.{NAMESPACE_LABEL}", "", "tokens only write objects of their stacks, so set this label")
        elif not self._scope.covers(stack):
            yield Need(f"Labels.{NAMESPACE_LABEL}", "stack", stack)
        elif not self._scope.owns(stored) and (
            stored or not (spec.name.startswith(f"{stack}_") and self._scope.owns_name(spec.name))
        ):
            yield Need("Name", "", f"it must begin with {stack}_, and be no name of another stack")

    def _of_reference(self, field: str, *found: Owned | None) -> Iterator[Need]:
        """What doesn't exist yet is part of a planned deployment, and is checked when it is written."""
        for each in found:
            if each is not None and not self._scope.owns(each):
                yield Need(field, kind_of_spec(each.spec), each.spec.name)

    def _of_container(self, spec: ServiceSpec, container: ContainerSpec) -> Iterator[Need]:
        view = self._view
        for image in (container.image, *(each.source for each in container.mounts if each.type == "image")):
            if "{{" in image or self._scope.is_foreign_image(image):
                yield Need("Image", "image", image_name(image))
        for name in (each.upper().removeprefix("CAP_") for each in container.capability_add):
            if f"CAP_{name}" not in DEFAULT_CAPABILITIES:
                yield Need("CapabilityAdd", "capability", name)
        for secret in container.secrets:
            yield from self._of_reference(
                "Secrets", view.get(Secret, secret.secret_id), view.by_name(Secret, secret.secret_name)
            )
        for config in container.configs:
            yield from self._of_reference(
                "Configs", view.get(Config, config.config_id), view.by_name(Config, config.config_name)
            )
        for mount in container.mounts:
            # other placeholders, such as a label, could stand for anything
            name = mount.source.replace("{{.Service.Name}}", spec.name).replace("{{.Task.Slot}}", "1")
            if mount.type == "volume":
                is_own = self._scope.owns_name(name) and self._scope.owns_name(
                    mount.source.replace("{{.Service.Name}}", spec.name).partition("{")[0]
                )
                yield from (
                    ()
                    if not name or (is_own and re.fullmatch(r"[\w.-]+", name))
                    else (Need("Mounts.Source", "volume", mount.source),)
                )
            elif mount.type not in ("tmpfs", "image"):
                yield Need("Mounts.Source", "bind", mount.source)
        if not self._scope.covers(stack := container.labels.get(NAMESPACE_LABEL, "")) and stack:
            yield Need("ContainerSpec.Labels", "stack", stack)

    def _of_networks(self, spec: ServiceSpec, container: ContainerSpec) -> Iterator[Need]:
        view, short_name = self._view, spec.name.removeprefix(f"{stack_of(self._view, spec)}_")
        for each in (*spec.networks, *spec.task_template.networks):
            network = PREDEFINED.get(each.target) or PREDEFINED_BY_NAME.get(each.target)
            network = network or view.get(Network, each.target) or view.by_name(Network, each.target)
            if network is None or self._scope.owns(network):
                continue
            yield Need("Networks", "network", network.spec.name)
            # every deployment adds the short name, and resolvers prefer their own stack's
            usual = ("", short_name if view.service_named(short_name) is None else "")
            if any(
                name not in usual and not self._scope.owns_name(name) for name in (*each.aliases, container.hostname)
            ):
                yield Need("Networks.Aliases or Hostname, on a shared network,", "field", "Aliases")
        for port in spec.endpoint_spec.ports if spec.endpoint_spec is not None else ():
            yield Need("Ports.PublishedPort", "port", str(port.published_port))

    def _of_labels(self, spec: ServiceSpec) -> Iterator[Need]:
        for setting in SERVICE.given(spec.labels):
            if re.sub(r"(?<=-header\.).*", "NAME", setting.label.removeprefix(PREFIX)) not in SETTINGS[
                0
            ].split() and not setting.is_default(spec.labels):
                yield Need(f"Labels.{setting}", "label", setting.label)
        # even with a secret of its own, a repository could be any directory of the host
        if repository := BACKUP_REPOSITORY.of(spec.labels):
            yield Need(f"Labels.{BACKUP_REPOSITORY}", "repository", repository)
        for name, _ in DEPENDS_ON.of(spec.labels):
            yield from self._of_reference(f"Labels.{DEPENDS_ON}", self._view.service_named(name))

    def _of_routes(self, spec: ServiceSpec, container: ContainerSpec) -> Iterator[Need]:
        view, routing = self._view, routing_of(spec.labels)
        # a real Traefik would serve whatever they say, and so would the swarm once it reads them
        unread = (*container.labels, *(() if routing and routing.routers else spec.labels))
        if any(label.lower().startswith("traefik.") for label in unread):
            yield Need("Labels.traefik", "label", "traefik")
        if routing is None:
            return
        yield from (Need("the route's host", "host", host) for host in routing.hosts)
        for name in (routing.login_secret, routing.certificate_secret):
            yield from self._of_reference("the route's secret", find_secret(view, spec, name))
        for step in routing.steps:
            if isinstance(step, ForwardAuth):
                yield from self._of_reference("the route's authentication", find_auth_service(view, spec, step.service))
            elif isinstance(step, Maintenance):
                yield from self._of_reference("the route's maintenance page", find_config(view, spec, step.config))
        # middlewares are shared by name, so defining another stack's would replace its guard
        others = [each.spec.labels for each in self._scope.other_services]
        theirs = {name for labels in others if (its := routing_of(labels)) for name in its.borrowed}
        shared = (theirs & set(definitions_in([spec.labels]))) | (routing.borrowed & set(definitions_in(others)))
        yield from (Need("the route's middleware", "middleware", name) for name in sorted(shared))


def kind_of_spec(spec: OwnedSpec) -> str:
    return type(spec).__name__.removesuffix("Spec").lower()
