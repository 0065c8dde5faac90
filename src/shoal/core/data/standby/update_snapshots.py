"""Decides when a stack's pooled data gets a snapshot before an update, whoever has asked for that update.

Say a deployment changes `migrate` and `web` of the stack `shop`. Neither gets a new task until the record of `shop`
says that a snapshot has been tried since. So one snapshot serves the whole deployment, and it precedes the migration.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.standby.pooling import is_left_behind, is_standby_on, pooled_sources
from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.orchestrate.slots import age_key, is_dirty
from shoal.core.services.data_sources import mounted_data, overlap, planned_slots
from shoal.core.services.declarations import newest_deployment
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.deployments import DEPLOYMENTS
from shoal.model.findings import causes
from shoal.model.objects import Revision, Service, Task
from shoal.model.status.finding import Finding
from shoal.model.volumes.standby import (
    NODE_POOLS,
    UPDATE_SNAPSHOT_KEPT_NS,
    UPDATE_SNAPSHOTS,
    UpdateSnapshot,
    update_text,
)

# An older revision without tasks is no update that is about to begin: its service has no replicas, or has finished.
RECENT_NS = 3600 * SECOND_NS


class _PooledData(NamedTuple):
    node_id: str
    stack: str
    source: str


def due_snapshots(view: SwarmView, service: Service, now_ns: int) -> dict[str, UpdateSnapshot]:
    """Return the snapshots for which a service's new tasks wait, by the stacks under which the pools have the data."""
    revision = view.revision(service.id, service.spec_version)
    if revision is None or not is_standby_on(view):
        return {}
    if now_ns - revision.meta.created_at_ns > RECENT_NS or has_scheduled_runs(service.spec):
        return {}
    tasks = view.tasks_of_service(service.id)
    if any(task.spec_version == service.spec_version for task in tasks):
        return {}
    deployment = _deployment_of(view, revision)
    if not deployment and not _is_updated(view, service, tasks):
        return {}
    due = UpdateSnapshot(version=revision.meta.created_version, deployment=deployment, service=service.spec.name)
    return {stack: due for stack in _stacks_within_reach(view, service) if _is_due(view, stack, due)}


def _is_updated(view: SwarmView, service: Service, tasks: Sequence[Task]) -> bool:
    """Scaling is no update, but a service at zero may have changed. A stack's new service may be a migration."""
    if not tasks:
        return service.previous_spec_version > 0 or bool(stack_label(service.spec))
    return is_dirty(max(tasks, key=age_key), service, view.revision_of, None)


def _deployment_of(view: SwarmView, revision: Revision) -> int:
    """Return the number of the deployment that has written a revision; 0 if none has."""
    last = newest_deployment(view, stack_label(revision.spec))
    is_same_entry = last is not None and DEPLOYMENTS.created_at_ns(view, last.key) == revision.meta.created_at_ns
    return last.number if last is not None and is_same_entry else 0


def _stacks_within_reach(view: SwarmView, service: Service) -> set[str]:
    """A service can damage what it writes to, and over the network the databases of its own stack."""
    slots = planned_slots(service)
    written = {source for slot in slots for source in mounted_data(service.spec, service.id, slot, written=True)}
    own_stack = stack_label(service.spec)
    return {
        each.stack
        for each in _pooled_data(view)
        if (own_stack and each.stack == own_stack) or overlap((each.source,), written)
    }


def nodes_to_ask(view: SwarmView, stack: str) -> list[str]:
    """Return the nodes whose pools have data that a stack uses."""
    catalog = Catalog(view)
    of_stack = (each for each in _pooled_data(view) if each.stack == stack)
    return sorted({each.node_id for each in of_stack if not is_left_behind(catalog, each.source, each.node_id)})


def _pooled_data(view: SwarmView) -> Iterator[_PooledData]:
    """A node puts new data into its pool before a task starts, and takes a few seconds to report that."""
    for node_id, pool in NODE_POOLS.all(view).items():
        yield from (_PooledData(node_id, stack, source) for source, stack in pool.stacks.items())
        for task in filter(may_be_running, view.tasks_of_node(node_id)):
            if task.container is None:
                spec = view.revision_of(task).spec
                new = (each for each in pooled_sources(spec, task.service_id, task.slot) if each not in pool.stacks)
                yield from (_PooledData(node_id, stack_label(spec), source) for source in new)


def _is_due(view: SwarmView, stack: str, due: UpdateSnapshot) -> bool:
    last = UPDATE_SNAPSHOTS.get(view, stack)
    if last is not None and last.version >= due.version:
        return False
    # The first deployment of a stack has begun before its data was in a pool.
    tasks = (task for service in view.services() for task in view.tasks_of_service(service.id))
    return not any(view.revision_of(task).meta.created_version == due.version for task in tasks)


def missed_snapshots(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """Report a snapshot that has failed for as long as it would have been kept, or until a later one succeeds."""
    for stack, snapshot in UPDATE_SNAPSHOTS.all(view).items():
        at_ns = UPDATE_SNAPSHOTS.updated_at_ns(view, stack)
        if snapshot.error and now_ns - at_ns < UPDATE_SNAPSHOT_KEPT_NS:
            update = update_text(snapshot.deployment, snapshot.service)
            yield causes.MISSED_SNAPSHOT.about(stack or snapshot.service, at_ns, update=update, why=snapshot.error)
