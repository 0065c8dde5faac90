"""Finds what a `deploy` token may not write: whatever amounts to root on a node, or reaches beyond its stacks.

What a spec *has* decides whether the token may touch its service at all, so no other stack may have a say in it. What a
write *changes* for others is checked only for that write, so that an unchanged stack can always be deployed again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Protocol, TypeVar

from shoal.core.containers.tmpfs import unusual_tmpfs_options
from shoal.core.floating_address.job import address_settings
from shoal.core.networks.kinds import OVERLAY_DRIVER, PREDEFINED, PREDEFINED_BY_NAME
from shoal.core.orchestrate.comparison import is_same_spec, replaces_all_tasks
from shoal.core.orchestrate.phase import is_unfinished
from shoal.core.routes.labels import routing_of
from shoal.core.routes.references import find_auth_service
from shoal.core.routes.traefik.routers import definitions_in
from shoal.core.routes.view import RouteView, find_config, find_secret
from shoal.core.services.defaults import container_of, update_config
from shoal.core.services.kept_mounts import as_written
from shoal.core.services.stack import stack_of
from shoal.core.settings.service import BACKUP_REPOSITORY, DEPENDS_ON, SERVICE
from shoal.core.settings.setting import PREFIX
from shoal.core.tokens.aliases import ALIASES_NEED, NewAliases
from shoal.core.tokens.backups import retention_needs
from shoal.core.tokens.dependents import Dependents
from shoal.core.tokens.fields import SETTINGS, restricted_fields
from shoal.core.tokens.lifecycle import valid_token
from shoal.core.tokens.missing_rights import Need, Refused
from shoal.core.tokens.scope import Owned, OwnedSpec, TokenScope, image_name, image_references
from shoal.core.tokens.volumes import mount_needs, new_volume_needs
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action, Create, PatchService, Remove, Replace
from shoal.model.containers.container import DEFAULT_CAPABILITIES, ONE_OFF_SERVICE_LABEL
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Config, Network, Record, Secret, Service, StoreObject
from shoal.model.route_steps import ForwardAuth, Maintenance
from shoal.model.specs import NetworkSpec, ServiceSpec
from shoal.model.states import UpdateState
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

    @property
    def dependents(self) -> Dependents:
        return Dependents(self._view, self._scope, self._is_protected)

    def _is_protected(self, service: Service) -> bool:
        """Whether the token may not change a service."""
        return not self._scope.owns(service) or bool(self.unmet_needs(service.spec) or self._of_swarm_job(service.spec))

    def check_actions(self, actions: Iterable[Action]) -> None:
        """Raises Refused. Other objects than those of stacks only change as a side effect."""
        for action in actions:
            if isinstance(action, Create | Replace) and isinstance(action.object, Owned):
                self._check_stored(self._view.get(type(action.object), action.object.id))
                # the request for a network is checked before the allocator completes it
                if not isinstance(action.object, Network):
                    self.check(action.object.spec)
                if isinstance(action.object, Service):
                    self._check_later_runs(action.object)
            elif isinstance(action, Remove) and action.kind in _TYPES:
                self._check_stored(stored := self._view.get(_TYPES[action.kind], action.id))
                if isinstance(stored, Service) and (needs := self._of_swarm_job(stored.spec)):
                    raise Refused(f"service {stored.spec.name}", needs)
            elif isinstance(action, PatchService):
                self._check_stored(self._view.service(action.id))

    def check(self, spec: OwnedSpec) -> None:
        """Raises Refused."""
        if needs := self.unmet_needs_to_write(spec):
            raise Refused(f"{kind_of_spec(spec)} {spec.name}", needs)

    def _check_later_runs(self, service: Service) -> None:
        """Check what the leader would run by itself: the job of the floating address, and an automatic rollback."""
        stored, spec = self._view.service(service.id), service.spec
        if stored is not None and is_same_spec(stored.spec, spec):
            return
        if needs := self._of_swarm_job(spec):
            raise Refused(f"service {spec.name}", needs)
        # without a previous spec of its own, it returns to the stored one, which has been checked
        if stored is None or service.previous_spec is None:
            return
        is_updating = service.update_status is not None and service.update_status.state == UpdateState.UPDATING
        may_fail = is_updating or replaces_all_tasks(stored.spec, spec)
        rolls_back = update_config(spec, rollback=False, defaults=service.update_defaults).failure_action == "rollback"
        if may_fail and rolls_back and (needs := self.unmet_needs(service.previous_spec)):
            raise Refused(f"service {spec.name} would roll back to more than this token may have", needs)

    def _of_swarm_job(self, spec: ServiceSpec) -> list[Need]:
        is_job = spec.name.lower() == address_settings(self._view)[1].lower()
        return self._unmet([Need("Name", "service", spec.name, "which is the swarm's --address-job")] if is_job else [])

    def _check_stored(self, stored: Owned | None) -> None:
        if stored is not None and not self._scope.owns(stored):
            raise Refused("an object of another stack would change", [Need("Labels", "", "ask an administrator")])
        if isinstance(stored, Service) and (needs := self.unmet_needs(stored.spec)):
            raise Refused(f"service {stored.spec.name} has more than this token may have", needs)

    def unmet_needs_to_write(self, spec: OwnedSpec) -> list[Need]:
        """Return what the token lacks to have a spec, and for what writing it would bring about."""
        needs = self.unmet_needs(spec)
        if isinstance(spec, ServiceSpec):
            needs += (*retention_needs(self._view, spec), *self.dependents.of_service(spec))
            if ALIASES_NEED not in needs:
                needs += NewAliases(self._view, self._scope, self._find_network, self._is_protected).needs(spec)
            if not any(each.kind == "volume" for each in needs):
                needs += new_volume_needs(self._scope, spec, self._is_protected)
        elif not isinstance(spec, NetworkSpec):
            needs += self.dependents.of_payload(spec)
        return self._unmet(needs)

    def unmet_needs_to_replace(self, spec: ServiceSpec) -> list[Need]:
        """Return what the token lacks for the stored service of that name, beyond what it lacks for the spec."""
        stored = self._view.service_named(spec.name)
        if stored is None or not self._scope.owns(stored):
            return []
        of_spec = self.unmet_needs(spec)
        return [need for need in self.unmet_needs(stored.spec) if need not in of_spec]

    def possible_needs_to_replace(self, spec: ServiceSpec) -> list[Need]:
        """Return what the token lacks if the spec turns out to be a change. Only its write can tell that."""
        stored = self._view.service_named(spec.name)
        needs = self._of_swarm_job(spec)
        if stored is not None and self._scope.owns(stored) and stored.previous_spec and is_unfinished(stored):
            # a release on trial leaves the way back as it is
            needs += self.unmet_needs(stored.previous_spec)
        return needs

    def unmet_needs(self, spec: OwnedSpec) -> list[Need]:
        """Return what the token lacks to have a spec. A kept volume is the service's own, whatever its name."""
        if isinstance(spec, ServiceSpec):
            spec = as_written(spec)
        needs = [
            *self._of_identity(spec),
            *(Need(path, "field", path.rpartition(".")[2]) for path in restricted_fields(spec)),
        ]
        if isinstance(spec, NetworkSpec) and spec.driver != OVERLAY_DRIVER:
            needs.append(Need("Driver", "", "tokens create only overlay networks"))
        if isinstance(spec, ServiceSpec):
            container = container_of(spec)
            needs += (*self._of_container(spec, container), *self._of_networks(spec, container))
            needs += (*self._of_labels(spec), *self._of_routes(spec, container))
        return self._unmet(needs)

    def _unmet(self, needs: Iterable[Need]) -> list[Need]:
        return [each for each in dict.fromkeys(needs) if not self._scope.is_granted(each.kind, each.name)]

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
        for image in image_references(spec):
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
            if mount.type == "volume" and mount.source:
                yield from mount_needs(self._scope, spec, mount)
            elif mount.type not in ("volume", "tmpfs", "image"):
                yield Need("Mounts.Source", "bind", mount.source)
            if unusual_tmpfs_options(mount):
                yield Need("Mounts.TmpfsOptions.Options", "field", "TmpfsOptions")
        origin = view.service(container.labels.get(ONE_OFF_SERVICE_LABEL, ""))
        if origin is not None and not self._scope.owns(origin):
            yield Need(
                f"ContainerSpec.Labels.{ONE_OFF_SERVICE_LABEL}", "", "it names another stack's service: remove it"
            )
        if not self._scope.covers(stack := container.labels.get(NAMESPACE_LABEL, "")) and stack:
            yield Need("ContainerSpec.Labels", "stack", stack)

    def _find_network(self, reference: str) -> Network | None:
        predefined = PREDEFINED.get(reference) or PREDEFINED_BY_NAME.get(reference)
        return predefined or self._view.get(Network, reference) or self._view.by_name(Network, reference)

    def _of_networks(self, spec: ServiceSpec, container: ContainerSpec) -> Iterator[Need]:
        short_name = spec.name.removeprefix(f"{stack_of(self._view, spec)}_")
        for each in (*spec.networks, *spec.task_template.networks):
            network = self._find_network(each.target)
            if network is None or self._scope.owns(network):
                continue
            yield Need("Networks", "network", network.spec.name)
            # every deployment adds the short name, and resolvers leave it to whoever had it first
            chosen = {*each.aliases, container.hostname} - {"", short_name}
            if not all(map(self._scope.has_own_prefix, chosen)):
                yield ALIASES_NEED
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
        if routing.borrowed:
            own = definitions_in(each.spec.labels for each in self._scope.own_services)
            others = definitions_in(each.spec.labels for each in self._scope.other_services)
            foreign = routing.borrowed & (others.keys() - own.keys())
            yield from (Need("the route's middleware", "middleware", name) for name in sorted(foreign))


def kind_of_spec(spec: OwnedSpec) -> str:
    return type(spec).__name__.removesuffix("Spec").lower()
