"""Decides which services of a failed deployment go back without a person's word."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.core.deployments.safe_updates import has_data
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.verdict import awaited_services, reports_on
from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.trial import has_started
from shoal.core.services.data_sources import runs_once
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.tasks.listening import target_ports
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.deployments import DeploymentHead, ServiceChange
from shoal.model.objects import Service

KEEPS_DATA = "keeps the new release, which may have changed its data"
RUNS_ONCE = "isn't undone, because it runs once"
CHANGED_MEANWHILE = "isn't undone, because somebody has changed it meanwhile"
NEVER_WORKED = "isn't undone, because no earlier release of it has worked"


class Undoing(Struct):
    """`kept` has the reasons. `undecided`: a new release works on their data, and is left to reach its verdict."""

    returning: dict[str, ServiceChange]
    kept: dict[str, str]
    undecided: list[str]


def sort_out(view: SwarmView, deployment: DeploymentHead, changes: Mapping[str, ServiceChange], now_ns: int) -> Undoing:
    found, awaited = Undoing(returning={}, kept={}, undecided=[]), awaited_services(view, deployment.stack)
    conditions = {each.name: each.condition for each in reports_on(view, deployment, changes, now_ns)}
    culprit = deployment.state.failure.service if deployment.state.failure else ""
    for name, change in changes.items():
        service = view.service_named(name)
        has_failed = name == culprit or conditions.get(name) in (Condition.FAILED, Condition.CRASHING)
        if _was_changed_by_others(service, change):
            found.kept[name] = CHANGED_MEANWHILE
        elif service is None or has_scheduled_runs(service.spec):
            found.returning[name] = change
        elif name in deployment.state.broken_before:
            found.kept[name] = NEVER_WORKED
        elif is_single_run(service, awaited):
            found.kept[name] = RUNS_ONCE
        elif has_failed or not _may_have_changed_data(view, service, change):
            found.returning[name] = change
        elif conditions[name] == Condition.BUSY:
            found.undecided.append(name)
        else:
            found.kept[name] = KEEPS_DATA
    return found


def is_single_run(service: Service, awaited: Collection[str]) -> bool:
    """Whether a service does its work once for each release. A server may have `restart: "no"` too."""
    spec = service.spec
    return not has_scheduled_runs(spec) and (spec.name in awaited or (runs_once(spec) and not target_ports(spec)))


def _was_changed_by_others(service: Service | None, change: ServiceChange) -> bool:
    if service is None:
        return change.after is not None
    known = filter(None, (change.before, change.after))
    return not is_rollback(service) and not any(is_same_release(service.spec, each) for each in known)


def _may_have_changed_data(view: SwarmView, service: Service, change: ServiceChange) -> bool:
    before, spec = change.before, service.spec
    if not has_data(view, service) or (before and is_same_release(before, spec) and before.mode == spec.mode):
        return False
    tasks = view.tasks_of_service(service.id)
    return any(has_started(task) and not is_dirty(task, service, view.revision_of, None) for task in tasks)
