"""Carries out writes on a copy of the store, with the functions that really act."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator

from shoal.errors import ShoalError
from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.manager.control.payloads import Deployment, kind_of, plan_payload_update
from shoal.manager.control.renewals import kept_image_warnings
from shoal.manager.control.service_plans import (
    ServiceUpdate,
    evidence_about,
    new_service,
    updated_service,
    warnings_of_harm,
    warnings_of_update,
)
from shoal.model.actions import Action, Create, LogEntry, Replace
from shoal.model.base import Struct, replace
from shoal.model.deployments import Remark
from shoal.model.objects import Config, Secret, Service
from shoal.model.specs import ConfigSpec, SecretSpec, ServiceSpec
from shoal.store.apply import apply_entry
from shoal.store.events import EventRing
from shoal.store.view import View


class PayloadForecast(Struct):
    """What happens to an existing secret or config. `is_rolled_out`: its data reaches services that don't have it."""

    kind: str
    name: str
    has_new_data: bool
    is_rolled_out: bool


class Stage:
    """A copy of the store, and what the writes to it have brought about."""

    def __init__(self, view: View, now_ns: int) -> None:
        self._tables = view.copy_tables()
        self._now_ns = now_ns
        self._index = 0
        self.view = View(self._tables, EventRing())
        self.payloads: list[PayloadForecast] = []
        self.refusals: list[Remark] = []
        # by the ids of the services that were updated
        self.warnings: dict[str, tuple[str, ...]] = {}

    @contextlib.contextmanager
    def refusable(self, kind: str, name: str) -> Iterator[None]:
        """Note why the write in the block is refused, and go on."""
        try:
            yield
        except ShoalError as error:
            self.refusals.append(Remark(kind=kind, name=name, text=error.message))

    def apply(self, actions: Iterable[Action]) -> None:
        self._index += 1
        applied = apply_entry(self._tables, LogEntry(actions=tuple(actions), at_ns=self._now_ns), self._index)
        if applied.error is not None:
            raise applied.error

    def write_payload(self, spec: SecretSpec | ConfigSpec, deployment: Deployment) -> None:
        if isinstance(spec, SecretSpec):
            secret = self.view.by_name(Secret, spec.name) or Secret(id=f"secret {spec.name}", spec=spec)
            self._write_payload(secret, plan_payload_update(self.view, secret, spec, deployment, self._now_ns), spec)
        else:
            config = self.view.by_name(Config, spec.name) or Config(id=f"config {spec.name}", spec=spec)
            self._write_payload(config, plan_payload_update(self.view, config, spec, deployment, self._now_ns), spec)

    def _write_payload(self, payload: Secret | Config, update: list[Action], spec: SecretSpec | ConfigSpec) -> None:
        if self.view.get(type(payload), payload.id) is None:
            self.apply([Create(object=payload)])
            return
        self.apply(update)
        self.payloads.append(
            PayloadForecast(
                kind=kind_of(type(payload)),
                name=spec.name,
                has_new_data=spec.data not in (b"", payload.spec.data),
                is_rolled_out=len(update) > 1,
            )
        )

    def write_service(self, spec: ServiceSpec, registry_auth: str, *, warns_of_harm: bool) -> None:
        spec, service = self._with_ids(spec), self.view.by_name(Service, spec.name)
        if service is None:
            created = new_service(self.view, f"service {spec.name}", spec, "", self._now_ns, CHECKED_DEPLOYMENT)
            self.apply([Create(object=created)])
            return
        update = ServiceUpdate(
            version=service.meta.version,
            spec=spec,
            registry_auth=registry_auth,
            deployment_id=CHECKED_DEPLOYMENT,
        )
        changed = updated_service(self.view, service, update, self._now_ns)
        harm = warnings_of_harm(self.view, service, changed, *evidence_about(spec)) if warns_of_harm else []
        # the allocator gives up ports a moment later, and the next service of the deployment may claim them
        self.apply([Replace(object=replace(changed, endpoint=replace(changed.endpoint, ports=())))])
        kept = kept_image_warnings(self.view, service, changed, is_from_file=True)
        self.warnings[service.id] = (*warnings_of_update(self.view, service, changed), *kept, *harm)

    def _with_ids(self, spec: ServiceSpec) -> ServiceSpec:
        """Fill in the ids of secrets and configs, which a client can't know before it has created them."""
        container = spec.task_template.container_spec
        if container is None:
            return spec

        def id_of(kind: type[Secret | Config], name: str) -> str:
            found = self.view.by_name(kind, name)
            return found.id if found is not None else ""

        container = replace(
            container,
            secrets=tuple(replace(each, secret_id=id_of(Secret, each.secret_name)) for each in container.secrets),
            configs=tuple(replace(each, config_id=id_of(Config, each.config_name)) for each in container.configs),
        )
        return replace(spec, task_template=replace(spec.task_template, container_spec=container))
