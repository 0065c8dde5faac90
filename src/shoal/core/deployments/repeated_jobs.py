"""Finds the completed migrations that a deployment must run again, although their own specs are unchanged.

A migration's work is in its database. If that gets a new volume, or an older state from a backup, the work is undone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.defaults import is_job, restart_policy
from shoal.core.services.kinds import kind_of, with_present_kind
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.states import TaskState


def completed_runs(view: SwarmView, specs: Sequence[ServiceSpec]) -> dict[str, str]:
    """Return a stack's services that have done their work, each with the reason to do it again, if there is one."""
    by_name, catalog, found = {spec.name: spec for spec in specs}, Catalog(view), {}
    for spec in specs:
        service = view.service_named(spec.name)
        if service is None:
            continue
        completion = _completion(view, service)
        if completion is None:
            continue
        if kind_of(with_present_kind(view, service, completion.status.applied_at_ns)) == ServiceKind.SERVER:
            # the orchestrator is about to restart any other
            if completion.has_finished or restart_policy(service.spec.task_template).condition != "any":
                found[spec.name] = "it is a server, and has exited"
            continue
        if service.is_withdrawn:
            # a run by hand since then has had the files of the earlier release
            found[spec.name] = "its release had been taken back"
            continue
        databases = _with_dependencies(spec, by_name)
        reasons = (_other_data(view, catalog, database, completion) for database in databases)
        found[spec.name] = next(filter(None, reasons), "")
    return found


def _completion(view: SwarmView, service: Service) -> Task | None:
    """Return the last task of a service if it has completed for good. Every deployment runs a job anyway."""
    tasks = view.tasks_of_service(service.id)
    if not tasks or is_job(service.spec) or has_scheduled_runs(service.spec):
        return None
    last = max(tasks, key=lambda task: task.meta.created_version)
    return last if last.status.state == TaskState.COMPLETE else None


def _with_dependencies(spec: ServiceSpec, by_name: Mapping[str, ServiceSpec]) -> Iterator[ServiceSpec]:
    """Yield a service and all that it depends on: a migration may reach its database through a connection pool."""
    unvisited, seen = [spec], {spec.name}
    while unvisited:
        current = unvisited.pop()
        yield current
        for dependency in DEPENDS_ON.of(current.labels):
            if dependency.service in by_name and dependency.service not in seen:
                seen.add(dependency.service)
                unvisited.append(by_name[dependency.service])


def _other_data(view: SwarmView, catalog: Catalog, database: ServiceSpec, completion: Task) -> str:
    """Return why a service's data isn't what it was when a task completed; empty if it is."""
    had = _sources_at(view, database.name, completion.status.applied_at_ns)
    for source in written_mounts(database, "", 1):
        if source not in had:
            return f"{database.name} gets other data"
        bindings = catalog.history(database.name, 1, source)
        if any(binding.restored_at_ns > completion.meta.created_at_ns for binding in bindings):
            return f"the data of {database.name} was restored"
    return ""


def _sources_at(view: SwarmView, name: str, at_ns: int) -> Collection[str]:
    """Return what a service wrote to at some time, going by its oldest revision if that of the time is gone."""
    service = view.service_named(name)
    if service is None:
        return ()
    revisions = sorted(view.revisions_of(service.id), key=lambda revision: revision.spec_version)
    earlier = [revision for revision in revisions if revision.meta.created_at_ns <= at_ns]
    revision = earlier[-1] if earlier else revisions[0]
    return written_mounts(revision.spec, "", 1).keys()
