"""Which volumes of a node the swarm will use, although no container may refer to them now.

A database that is scaled to 0 has no container, so to its node the volume looks unused. Only the managers know better.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import has_named_volumes, mounted_volumes, planned_slots
from shoal.core.tasks.container_config import task_volumes
from shoal.core.view import SwarmView
from shoal.model.objects import Node, Revision, Task
from shoal.model.states import TaskState
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import Binding


def needed_volumes(view: SwarmView, node_id: str) -> frozenset[str]:
    """Return the volumes that a prune on a node must keep. Not all of them need exist there."""
    node = view.node(node_id) or Node(id=node_id)
    # these include slots beyond the number of replicas, and volumes that a rollback would mount again
    names = {
        home.source for home in Catalog(view).firm_bindings_of_node(node_id) if _is_mounted_by_a_revision(view, home)
    }
    for service in view.services():
        for successor in filter(awaits_inheritance, view.tasks_of_service(service.id)):
            names.update(successor.inherited_volumes.values())
        if has_named_volumes(service.spec):
            revision = Revision(id="", service_id=service.id, spec_version=0, spec=service.spec)
            for slot in planned_slots(service):
                task = Task(id="", service_id=service.id, spec_version=0, slot=slot, node_id=node_id)
                names.update(task_volumes(task, revision, node.description))
    for move in MOVES.all(view).values():
        is_ahead_of_its_service = move.is_restore and not move.slots and move.home_id == node_id
        if not move.is_tidy or is_ahead_of_its_service:
            names.update(move.volumes)
    return frozenset(names)


def _is_mounted_by_a_revision(view: SwarmView, home: Binding) -> bool:
    service = view.service_named(home.service_name)
    revisions = view.revisions_of(service.id) if service is not None else ()
    return any(home.source in mounted_volumes(revision.spec, revision.service_id, home.slot) for revision in revisions)


def awaits_inheritance(task: Task) -> bool:
    """Whether a task has yet to take over anonymous volumes, which would go with its predecessor's container."""
    return bool(task.inherited_volumes) and task.is_wanted and task.status.state < TaskState.READY
