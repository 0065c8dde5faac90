"""Predicts what a deployment or a rollback does to the existing services and their tasks."""

from __future__ import annotations

from functools import partial

from shoal.core.effects.wording import warning_text
from shoal.core.orchestrate import global_, replicated
from shoal.core.orchestrate.rollout_requests import present_tasks
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.update_context import Lookups
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.defaults import is_job, is_replicated
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import CANARY
from shoal.manager.control.dry_run.stage import PayloadForecast, Stage
from shoal.manager.control.effects import effects_of_deployment
from shoal.manager.control.payloads import Deployment
from shoal.manager.control.service_images import auth_of
from shoal.manager.control.service_payloads import uses_of, versions_of
from shoal.manager.control.service_plans import (
    ROLLBACK_PREVIOUS,
    ServiceUpdate,
    ended_protections,
    losses_of_change,
    rolled_back_to,
    updated_service,
)
from shoal.model.actions import Create, PatchTask, Remove, Replace
from shoal.model.base import Struct, replace
from shoal.model.deployments import Remark
from shoal.model.objects import Network, Node, Service, Task
from shoal.model.requests import DeploymentRequest
from shoal.model.rollouts import SlotKey
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind
from shoal.model.states import TaskState, UpdateState
from shoal.store.view import View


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
    # of a rollback
    losses: tuple[Effect, ...] = ()


class Forecast(Struct):
    """The effects of a deployment, also on services outside it. `refusals`: of what is left out for that reason."""

    payloads: tuple[PayloadForecast, ...]
    services: tuple[ServiceForecast, ...]
    refusals: tuple[Remark, ...] = ()
    # services whose write would have no effect
    unchanged: tuple[str, ...] = ()
    effects: tuple[Effect, ...] = ()


def forecast_deployment(view: View, request: DeploymentRequest, now_ns: int) -> Forecast:
    """Return what a deployment would do to the existing secrets, configs and services."""
    stage = Stage(view, now_ns)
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
            stage.write_service(spec, request.registry_auths.get(spec.name, ""), warns_of_harm=not request.stack)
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
        effects=tuple(_effects(view, stage.view, request, services)) if request.stack else (),
    )


def _effects(before: View, after: View, request: DeploymentRequest, forecasts: list[ServiceForecast]) -> list[Effect]:
    names = [forecast.after.name for forecast in forecasts]
    effects = effects_of_deployment(before, after, request.stack, request.origins, names)
    for forecast in forecasts:
        name = forecast.after.name
        service, changed = before.service_named(name), after.service_named(name)
        if service is not None and changed is not None and forecast.before != forecast.after:
            warnings = ended_protections(before, service, changed)
            effects += [Effect(kind=Kind.PROTECTION_ENDS, text=warning) for warning in warnings]
    return effects


def _unchanged(view: View, request: DeploymentRequest, forecasts: list[ServiceForecast]) -> tuple[str, ...]:
    same = {each.after.name for each in forecasts if each.before == each.after and not each.warnings}
    idle = {
        name
        for name in same
        if (service := view.by_name(Service, name))
        and not _awaits_write(view, service)
        and request.registry_auths.get(name) in (None, auth_of(service.spec))
    }
    # services may share a volume if one deployment writes them all (core/data/volumes/writers.py)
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


def forecast_rollback(view: View, service: Service, spec_version: int | None, now_ns: int) -> ServiceForecast:
    """Return what a rollback to a revision would do; None: to the previous one. Raises what the rollback would."""
    stage = Stage(view, now_ns)
    if spec_version is None:
        update = ServiceUpdate(version=service.meta.version, spec=service.spec, rollback=ROLLBACK_PREVIOUS)
        changed = updated_service(stage.view, service, update, now_ns)
    else:
        changed = rolled_back_to(stage.view, service, spec_version, now_ns)
    stage.apply([Replace(object=changed)])
    losses = tuple(losses_of_change(view, service, changed, Evidence.WAY_BACK))
    return replace(_forecast(stage.view, service, changed, now_ns, tuple(map(warning_text, losses))), losses=losses)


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
