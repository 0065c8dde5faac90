"""Carries out the writes of a release on a copy of the store: networks, secrets and configs, and then services."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.core.data.backups.coverage import ended_backups
from shoal.core.data.volumes.reused_data import returning_data
from shoal.core.data.volumes.writers import as_deployed
from shoal.core.deployments.safe_updates import outage_advice
from shoal.core.networks.aliases import plan_late_aliases
from shoal.core.networks.validate import prepare_network
from shoal.core.scaling.specs import scaling_warnings
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.defaults import is_job
from shoal.core.services.payload_versions import Payload
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.validation.payload import validate_config, validate_secret
from shoal.errors import ShoalError
from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.manager.control.dry_run.obstacles import check_same_stack
from shoal.manager.control.dry_run.stage import StagedEntry
from shoal.manager.control.networks import with_allocation
from shoal.manager.control.payloads import Deployment, kind_of, plan_payload_update
from shoal.manager.control.renewals import kept_image_warnings
from shoal.manager.control.service_images import auth_of, check_has_image, has_same_image
from shoal.manager.control.service_payloads import with_payload_ids
from shoal.manager.control.service_plans import (
    ServiceUpdate,
    new_service,
    updated_service,
    warnings_of_update,
    without_released_ports,
)
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.objects import Config, Network, Secret, Service
from shoal.model.releases import PayloadForecast, ReleaseRequest
from shoal.model.specs import ConfigSpec, SecretSpec, ServiceSpec
from shoal.model.stacks.effects import Effect, caution, hint, obstacle
from shoal.model.states import UpdateState
from shoal.store.view import View


class ReleaseWrites:
    """Notes each refusal in the entry, and goes on.

    Args:
        is_dry_run: its images may not be built yet, and the commands that print its secrets may not have run.

    Attributes:
        written: the names of the services that are created or updated.
        unchanged: by name, the services whose write would have no effect, as they would be after it.
        effects: what its author may not expect of these writes.
    """

    def __init__(
        self, entry: StagedEntry, release: ReleaseRequest, new_id: Callable[[], str], now_ns: int, *, is_dry_run: bool
    ) -> None:
        self._entry, self._release, self._new_id, self._now_ns = entry, release, new_id, now_ns
        self._is_dry_run = is_dry_run
        self._names = {spec.name for spec in release.services}
        self._deployment_id = CHECKED_DEPLOYMENT + new_id()
        self.payloads: list[PayloadForecast] = []
        self.written: list[str] = []
        self.unchanged: dict[str, Service] = {}
        self.effects: list[Effect] = []

    def write_all(self) -> None:
        entry, release = self._entry, self._release
        for network in release.networks:
            with entry.refusable("network", network.name):
                if entry.view.by_name(Network, network.name) is None:
                    # a plan shows the specs, in which a new network must be readable
                    network_id = network.name if self._is_dry_run else self._new_id()
                    created = Network(id=network_id, spec=prepare_network(network))
                    entry.write([Create(object=with_allocation(entry.view, created))])
        for secret in release.secrets:
            with entry.refusable("secret", secret.name):
                self._write_payload(Secret, secret)
        for config in release.configs:
            with entry.refusable("config", config.name):
                self._write_payload(Config, config)
        self._write_services(release.services, skips_idle=True)
        # services may share a volume if one deployment writes them all (core/data/volumes/writers.py)
        changed = (spec for spec in release.services if spec.name not in self.unchanged)
        sources = {source for spec in changed for source in written_mounts(spec, "", 1)}
        idle = (spec for spec in release.services if spec.name in self.unchanged)
        self._write_services([spec for spec in idle if sources & written_mounts(spec, "", 1).keys()], skips_idle=False)

    def _write_payload(self, kind: type[Payload], spec: SecretSpec | ConfigSpec) -> None:
        stored = self._entry.view.by_name(kind, spec.name)
        if stored is None:
            self._entry.write([Create(object=self._new_payload(spec))])
            return
        own, *of_users = plan_payload_update(
            self._entry.view, stored, spec, Deployment(service_names=self._names), self._now_ns
        )
        if isinstance(own, Replace) and own.object != stored:
            self._entry.write([own])
        for action in of_users:
            user = action.object if isinstance(action, Replace) else None
            if isinstance(user, Service) and user.spec.name in self._names:
                # it only marks the service, whose own write then takes the new data
                self._entry.apply([action])
            else:
                self._entry.write([action])
        has_new_data = spec.data not in (b"", stored.spec.data)
        self.payloads.append(PayloadForecast(kind=kind_of(kind), name=spec.name, has_new_data=has_new_data))

    def _new_payload(self, spec: SecretSpec | ConfigSpec) -> Secret | Config:
        if isinstance(spec, ConfigSpec):
            validate_config(spec)
            return Config(id=self._new_id(), spec=spec)
        if spec.data or not self._is_dry_run:
            validate_secret(spec)
        return Secret(id=self._new_id(), spec=spec)

    def _write_services(self, specs: Sequence[ServiceSpec], *, skips_idle: bool) -> None:
        """A service that needs the port, route or middleware of another is tried again after that one."""
        left = list(specs)
        while left:
            refusals = {}
            for spec in left:
                try:
                    self._write_service(with_payload_ids(self._entry.view, spec), skips_idle=skips_idle)
                except ShoalError as error:
                    refusals[spec.name] = obstacle(name=spec.name, text=error.message)
            if len(refusals) == len(left):
                self._entry.refusals += refusals.values()
                return
            left = [spec for spec in left if spec.name in refusals]

    def _write_service(self, spec: ServiceSpec, *, skips_idle: bool) -> None:
        view, auth = self._entry.view, self._release.registry_auths.get(spec.name, "")
        check_same_stack(view, spec)
        service = view.service_named(spec.name)
        if service is None:
            self._create_service(spec, auth)
            return
        update = ServiceUpdate(
            version=service.meta.version, spec=spec, registry_auth=auth, deployment_id=self._deployment_id
        )
        changed = updated_service(view, service, update, self._now_ns)
        of_image = kept_image_warnings(view, service, changed, is_from_file=True)
        has_surprises = bool(warnings_of_update(view, service, changed) or of_image)
        is_same = changed.spec == service.spec and auth in ("", auth_of(service.spec)) and not has_surprises
        if skips_idle and is_same and not _awaits_write(view, service):
            self.unchanged[spec.name] = changed
            return
        if not has_same_image(service.spec, changed.spec):
            self._check_has_image(changed.spec)
        changed = as_deployed(view, changed, self._deployment_id)
        warnings = warnings_of_update(view, service, changed, is_deployed=True)
        warnings += [*of_image, *returning_data(view, changed, self._now_ns)]
        advice = [*outage_advice(view, service, changed), *map(hint, scaling_warnings(spec, service, changed))]
        changed = replace(changed, endpoint=without_released_ports(service, changed.spec))
        self._entry.write([Replace(object=changed), *plan_late_aliases(view, changed)])
        self.unchanged.pop(spec.name, None)
        self.written.append(spec.name)
        self.effects += [*map(caution, warnings), *advice]

    def _create_service(self, spec: ServiceSpec, auth: str) -> None:
        view = self._entry.view
        service = new_service(view, self._new_id(), spec, auth, self._now_ns, self._deployment_id)
        self._check_has_image(service.spec)
        self._entry.write([Create(object=as_deployed(view, service, self._deployment_id))])
        self.written.append(spec.name)
        self.effects += map(hint, scaling_warnings(spec, None, service))
        self.effects += map(caution, ended_backups(view, None, service))

    def _check_has_image(self, spec: ServiceSpec) -> None:
        if not (self._is_dry_run and self._release.builds):
            check_has_image(self._entry.view, spec)


def _awaits_write(view: View, service: Service) -> bool:
    """Whether writing the same spec would run a job, resume an update, or end a wait for data or for another writer."""
    is_settled = service.update_status is None or service.update_status.state == UpdateState.COMPLETED
    others = filter(None, map(view.service, service.predecessor_ids))
    has_rival = any(each.id not in service.partner_ids and service.id not in each.partner_ids for each in others)
    starts_tasks = (is_job(service.spec) or not is_settled) and not has_scheduled_runs(service.spec)
    return starts_tasks or bool(service.payloads_due_ns) or has_rival
