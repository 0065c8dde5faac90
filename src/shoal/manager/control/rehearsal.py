"""Predicts what a deployment does, by carrying it out on a copy of the store with the functions that really act."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from functools import partial

from shoal.core.orchestrate import global_, replicated
from shoal.core.orchestrate.rollout_requests import present_tasks
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.update_context import Lookups
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.defaults import is_job, is_replicated
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import CANARY
from shoal.errors import ShoalError
from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.manager.control.payloads import Deployment, kind_of, plan_payload_update
from shoal.manager.control.service_images import auth_of
from shoal.manager.control.service_payloads import uses_of, versions_of
from shoal.manager.control.service_plans import (
    ROLLBACK_PREVIOUS,
    ServiceUpdate,
    ended_protections,
    new_service,
    rolled_back_to,
    updated_service,
    warnings_of_update,
)
from shoal.model.actions import Action, Create, LogEntry, PatchTask, Remove, Replace
from shoal.model.base import Struct, replace
from shoal.model.deployments import Remark
from shoal.model.objects import Cluster, Config, Network, Node, Record, Revision, Secret, Service, SlotKey, Task
from shoal.model.requests import DeploymentRequest
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.states import TaskState, UpdateState
from shoal.store.apply import apply_entry
from shoal.store.events import EventRing
from shoal.store.tables import Tables
from shoal.store.view import View


class PayloadForecast(Struct):
    """What happens to an existing secret or config. `is_rolled_out`: its data reaches services that don't have it."""

    kind: str
    name: str
    has_new_data: bool
    is_rolled_out: bool


class ServiceForecast(Struct):
    """What happens to an existing service. Tasks are named by their slots, or by their nodes if it is global.

    `new_data`: its secrets and configs that change. `canaries`: how many tasks are replaced before a promotion; 0: all.
    `is_run`: it is a job, and runs.
    """

    before: ServiceSpec
    after: ServiceSpec
    replaced: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()
    stopped: tuple[str, ...] = ()
    started_count: int = 0
    canaries: int = 0
    is_run: bool = False
    new_data: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class Forecast(Struct):
    """The effects of a deployment, also on services outside it. `refusals`: of what is left out for that reason."""

    payloads: tuple[PayloadForecast, ...]
    services: tuple[ServiceForecast, ...]
    refusals: tuple[Remark, ...] = ()
    # services whose write would have no effect
    unchanged: tuple[str, ...] = ()


def rehearse(view: View, request: DeploymentRequest, now_ns: int) -> Forecast:
    """Return what a deployment would do to the existing secrets, configs and services."""
    stage = Stage(view, request, now_ns)
    for name in request.removed:
        if (service := view.by_name(Service, name)) is not None:
            stage.apply([Remove(kind="service", id=service.id)])
    for name in request.networks:
        if view.by_name(Network, name) is None:
            stage.apply([Create(object=Network(id=name, spec=NetworkSpec(name=name, driver="overlay")))])
    deployment = Deployment(service_names=[spec.name for spec in request.services])
    payloads: list[SecretSpec | ConfigSpec] = [*request.secrets, *request.configs]
    for payload in payloads:
        with stage.refusable("secret" if isinstance(payload, SecretSpec) else "config", payload.name):
            stage.write_payload(payload, deployment)
    for spec in request.services:
        with stage.refusable("service", spec.name):
            stage.write_service(spec)
    services = [
        _forecast(stage.view, before, after, now_ns, stage.warnings.get(before.id, ()))
        for before in view.find(Service)
        if (after := stage.view.get(Service, before.id)) is not None
        and (before.id in stage.warnings or after.spec_version != before.spec_version)
    ]
    return Forecast(
        payloads=tuple(stage.payloads),
        services=tuple(services),
        refusals=tuple(stage.refusals),
        unchanged=_unchanged(view, request, services),
    )


def _unchanged(view: View, request: DeploymentRequest, forecasts: list[ServiceForecast]) -> tuple[str, ...]:
    same = {each.after.name for each in forecasts if each.before == each.after and not each.warnings}
    idle = {
        name
        for name in same
        if (service := view.by_name(Service, name))
        and not _awaits_write(view, service)
        and request.registry_auths.get(name) in (None, auth_of(service.spec))
    }
    # services may share a volume if one deployment writes them all (core/volumes/writers.py)
    changed = {source for spec in request.services if spec.name not in idle for source in written_mounts(spec, "", 1)}
    return tuple(
        spec.name for spec in request.services if spec.name in idle and changed.isdisjoint(written_mounts(spec, "", 1))
    )


def _awaits_write(view: View, service: Service) -> bool:
    """Whether writing the same spec would run a job, resume an update, or end a wait for data or for another writer."""
    is_settled = service.update_status is None or service.update_status.state == UpdateState.COMPLETED
    others = filter(None, map(view.service, service.predecessor_ids))
    has_rival = any(each.id not in service.partner_ids and service.id not in each.partner_ids for each in others)
    starts_tasks = (is_job(service.spec) or not is_settled) and not has_scheduled_runs(service.spec)
    return starts_tasks or bool(service.payloads_due_ns) or has_rival


def rehearse_rollback(view: View, service: Service, spec_version: int | None, now_ns: int) -> ServiceForecast:
    """Return what a rollback to a revision would do; None: to the previous one. Raises what the rollback would."""
    stage = Stage(view, DeploymentRequest(services=(service.spec,)), now_ns)
    if spec_version is None:
        update = ServiceUpdate(version=service.meta.version, spec=service.spec, rollback=ROLLBACK_PREVIOUS)
        changed = updated_service(stage.view, service, update, now_ns)
    else:
        changed = rolled_back_to(stage.view, service, spec_version, now_ns)
    stage.apply([Replace(object=changed)])
    return _forecast(stage.view, service, changed, now_ns, tuple(ended_protections(view, service, changed)))


class Stage:
    """A copy of the store, with the tasks of the services that a deployment may affect."""

    def __init__(self, view: View, request: DeploymentRequest, now_ns: int) -> None:
        self._tables = Tables()
        self._now_ns = now_ns
        self._index = 0
        self._registry_auths = request.registry_auths
        self.view = View(self._tables, EventRing())
        self.payloads: list[PayloadForecast] = []
        self.refusals: list[Remark] = []
        # by the ids of the services that were updated
        self.warnings: dict[str, tuple[str, ...]] = {}
        for kind in (Cluster, Node, Network, Secret, Config, Service, Revision, Record):
            for value in view.all(kind):
                self._tables.of_type(kind).put(value)
        names = {spec.name for spec in request.services}
        payload_names = {spec.name for spec in request.secrets} | {spec.name for spec in request.configs}
        for service in view.find(Service):
            if service.spec.name in names or any(use.name in payload_names for use in uses_of(view, service.spec)):
                for task in view.tasks_of_service(service.id):
                    self._tables.tasks.put(task)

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

    def write_service(self, spec: ServiceSpec) -> None:
        spec, service = self._with_ids(spec), self.view.by_name(Service, spec.name)
        if service is None:
            self.apply([Create(object=new_service(self.view, f"service {spec.name}", spec, "", self._now_ns))])
            return
        update = ServiceUpdate(
            version=service.meta.version,
            spec=spec,
            registry_auth=self._registry_auths.get(spec.name, ""),
            deployment_id=CHECKED_DEPLOYMENT,
        )
        changed = updated_service(self.view, service, update, self._now_ns)
        # the allocator gives up ports a moment later, and the next service of the deployment may claim them
        self.apply([Replace(object=replace(changed, endpoint=replace(changed.endpoint, ports=())))])
        self.warnings[service.id] = tuple(warnings_of_update(self.view, service, changed))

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


def _forecast(view: View, before: Service, after: Service, now_ns: int, warnings: tuple[str, ...]) -> ServiceForecast:
    used = versions_of(view, before.spec)
    changed = {
        f"{use.kind} {use.name}" for use in uses_of(view, after.spec) if used.get(use.id, use.version) != use.version
    }
    forecast = ServiceForecast(before=before.spec, after=after.spec, new_data=tuple(sorted(changed)), warnings=warnings)
    if after.kept_run is not None:
        return forecast
    return replace(forecast, is_run=True) if is_job(after.spec) else _with_tasks(view, after, forecast, now_ns)


def _with_tasks(view: View, service: Service, forecast: ServiceForecast, now_ns: int) -> ServiceForecast:
    """Add the fate of each task. The orchestrator's first plan scales; later ones replace what is outdated."""
    nodes = {node.id: node for node in view.find(Node)}
    tasks = view.tasks_of_service(service.id)
    module = replicated if is_replicated(service.spec) else global_
    lookups = Lookups(revision=partial(view.revision, service.id))
    actions = module.plan(service, tasks, nodes, view.revision_of, now_ns, lambda: "", lookups).actions
    removed_ids = {
        each.id for each in actions if isinstance(each, PatchTask) and each.desired_state == TaskState.REMOVE
    }
    present = list(present_tasks(service, tasks, nodes))
    places = {_place(task) for task in present}
    stopped = {_place(task) for task in present if task.id in removed_ids}
    outdated = {_place(task) for task in present if is_dirty(task, service, view.revision_of, nodes.get(task.node_id))}
    created = {_place(each.object) for each in actions if isinstance(each, Create) and isinstance(each.object, Task)}

    def names(chosen: set[SlotKey]) -> tuple[str, ...]:
        if module is replicated:
            return tuple(str(place) for place in sorted(chosen))
        return tuple(sorted(nodes[str(place)].description.hostname or str(place) for place in chosen))

    canary = CANARY.of(service.spec.labels)
    return replace(
        forecast,
        replaced=names(outdated - stopped),
        kept=names(places - outdated - stopped),
        stopped=names(stopped),
        started_count=len(created - (places - stopped)),
        canaries=canary.slots_of(len((places - stopped) | created)) if canary is not None else 0,
    )


def _place(task: Task) -> SlotKey:
    return task.slot or task.node_id
