"""Predicts what a write does to an existing service and its tasks."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from shoal.core.dry_runs.addresses import lost_addresses
from shoal.core.dry_runs.files import file_effects
from shoal.core.effects.data_facts import with_unwritten
from shoal.core.effects.keys import salted
from shoal.core.effects.release import Release
from shoal.core.orchestrate import global_, replicated
from shoal.core.orchestrate.rollout_requests import present_tasks
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.update_context import Lookups
from shoal.core.services.defaults import is_job, is_replicated
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import CANARY
from shoal.manager.control.dry_run.stage import Stage
from shoal.manager.control.service_changes import requested_return, requested_update
from shoal.manager.control.service_payloads import uses_of, versions_of, with_payload_ids
from shoal.manager.control.service_plans import (
    ROLLBACK_PREVIOUS,
    ServiceUpdate,
    losses_of_change,
    new_service,
)
from shoal.manager.control.spec_warnings import spec_warnings
from shoal.model.actions import Create, PatchTask, Replace
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.rollouts import SlotKey
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence
from shoal.model.states import TaskState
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
    # what visitors and files would notice, harmful or not
    effects: tuple[Effect, ...] = ()
    # of a rollback
    losses: tuple[Effect, ...] = ()


def forecast_services(
    view: View, specs: Sequence[ServiceSpec], now_ns: int
) -> tuple[list[ServiceForecast], list[Effect]]:
    """Return what writing these specs one by one would do to the existing services, and the refusals."""
    stage, forecasts = Stage(view, now_ns), []
    for named in specs:
        spec, service = with_payload_ids(view, named), view.service_named(named.name)
        with stage.refusable("service", spec.name):
            if service is None:
                stage.apply([Create(object=new_service(stage.view, f"service {spec.name}", spec, "", now_ns))])
                continue
            update = ServiceUpdate(version=service.meta.version, spec=spec)
            changed, warnings = requested_update(stage.view, service, update, now_ns)
            stage.apply([Replace(object=changed)])
            warnings = spec_warnings(stage.view, spec) + warnings
            forecast = forecast_of(stage.view, service, changed, now_ns, tuple(warnings))
            forecasts.append(_with_effects(stage.view, changed, forecast))
    return forecasts, stage.refusals


def forecast_rollback(view: View, service: Service, spec_version: int | None, now_ns: int) -> ServiceForecast:
    """Return what a rollback to a revision would do; None: to the previous one. Raises what the rollback would."""
    stage = Stage(view, now_ns)
    if spec_version is None:
        update = ServiceUpdate(version=service.meta.version, spec=service.spec, rollback=ROLLBACK_PREVIOUS)
        changed, warnings = requested_update(stage.view, service, update, now_ns)
    else:
        changed, warnings = requested_return(stage.view, service, spec_version, now_ns)
    stage.apply([Replace(object=changed)])
    effects = with_unwritten(view, losses_of_change(view, service, changed, Evidence.WAY_BACK))
    losses = tuple(salted(effects, service.id, service.spec_version))
    warnings = spec_warnings(stage.view, changed.spec) + warnings
    forecast = forecast_of(stage.view, service, changed, now_ns, tuple(warnings))
    return replace(_with_effects(stage.view, changed, forecast), losses=losses)


def _with_effects(view: View, after: Service, forecast: ServiceForecast) -> ServiceForecast:
    name = after.spec.name
    effects = lost_addresses(Release({name: forecast.before}), Release({name: after.spec}))
    if forecast.stopped:
        tasks = (task for task in view.tasks_of_service(after.id) if task.is_wanted)
        places = ((str(task.slot or node_name(view.node(task.node_id), task.node_id)), task) for task in tasks)
        effects += file_effects(view, after, (task for place, task in places if place in forecast.stopped))
    starts_run = has_scheduled_runs(after.spec) and bool(forecast.started_count or forecast.replaced)
    return replace(forecast, effects=tuple(effects), is_run=forecast.is_run or starts_run)


def forecast_of(
    view: View, before: Service, after: Service, now_ns: int, warnings: tuple[str, ...] = ()
) -> ServiceForecast:
    """`view`: the store after the write."""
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
