"""Tries a removal of several objects on a copy of the store, so that a command needn't stop half-way."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from shoal.core.data.backups.coverage import backups_of_removed
from shoal.core.dry_runs.addresses import lost_addresses
from shoal.core.dry_runs.files import file_effects
from shoal.core.effects.release import Release
from shoal.errors import NotFound
from shoal.manager.control.dry_run.stage import Stage
from shoal.manager.control.effects import effects_of_removal
from shoal.manager.control.networks import TasksRemain, plan_network_removal
from shoal.manager.control.payloads import plan_payload_removal
from shoal.model.actions import Remove
from shoal.model.objects import Config, Network, Secret, Service
from shoal.model.requests import RemovalRequest
from shoal.model.stacks.effects import Effect, RemovalPlan
from shoal.model.status.finding import listed
from shoal.store.view import View


def forecast_removal(view: View, request: RemovalRequest, now_ns: int) -> RemovalPlan:
    """Objects that don't exist are no obstacle: they are gone already."""
    stage = Stage(view, now_ns)
    services = [service for id_ in dict.fromkeys(request.services) if (service := view.get(Service, id_))]
    stage.apply(Remove(kind="service", id=service.id) for service in services)
    for id_ in request.secrets:
        with stage.refusable("secret", id_), contextlib.suppress(NotFound):
            plan_payload_removal(stage.view, Secret, id_)
    for id_ in request.configs:
        with stage.refusable("config", id_), contextlib.suppress(NotFound):
            plan_payload_removal(stage.view, Config, id_)
    for network in filter(None, (view.get(Network, id_) for id_ in request.networks)):
        # the removal waits for the tasks
        with stage.refusable("network", network.id), contextlib.suppress(TasksRemain):
            plan_network_removal(stage.view, network, now_ns)
    unsaved = backups_of_removed(view, stage.view, services)
    of_backups = [Effect(text=f"Ends the backups of {listed(unsaved)}")] if unsaved else []
    return RemovalPlan(
        obstacles=tuple(refusal.text for refusal in stage.refusals),
        effects=(*_own_effects(view, services), *of_backups, *effects_of_removal(stage.view, services)),
    )


def _own_effects(view: View, services: Sequence[Service]) -> Iterator[Effect]:
    """Yield what the removed services lose themselves. That is what was asked for, so none is harmful."""
    yield from lost_addresses(Release({each.spec.name: each.spec for each in services}), Release({}))
    for service in services:
        tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
        yield from file_effects(view, service, tasks)
