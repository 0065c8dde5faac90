"""Finds work that waits for a quorum, quorums that wouldn't survive a failure, and missing primaries. Pure.

All tasks of such a service may run while it is in danger. If two of a database's three members share a node, the loss
of that node would cost the majority.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.volumes.moves.placement import carried_data, drain_targets
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import MIN_MEMBERS, has_members
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import PRIMARY
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.members import PRIMARIES
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import HostState
from shoal.model.status.finding import Finding


def member_findings(view: SwarmView, service: Service, waits: Waits) -> Iterator[Finding]:
    chosen = PRIMARIES.get(view, service.id)
    if chosen is None and not has_members(service):
        return
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    kept = next((task for task in tasks if task.kept_because), None)
    if kept:
        yield causes.AWAITED_MEMBERS.about(
            service, kept.meta.updated_at_ns, why=kept.kept_because, patience_ns=waits.planned_ns
        )
    if has_members(service) and (risk := _risk(view, service, tasks)):
        yield risk
    primary = primary_of(view, service.id)
    node = view.node(primary.node_id) if primary is not None else None
    is_lost = node is None or (is_down(node) and node.status.host == HostState.LOST)
    # a task from before the check was added may be the primary without saying so
    are_all_checked = all(PRIMARY.is_set(view.revision_of(task).spec.labels) for task in tasks)
    if chosen is not None and is_lost and tasks and are_all_checked:
        yield causes.NO_PRIMARY.about(service, node.meta.updated_at_ns if node is not None else chosen.since_ns)


def _risk(view: SwarmView, service: Service, tasks: list[Task]) -> Finding | None:
    """Report a quorum that has too few members, or two of them on one node."""
    if 0 < wanted_replicas(service) < MIN_MEMBERS:
        return causes.FEW_MEMBERS.about(service)
    places = sorted({(task.node_id, task.slot) for task in tasks})
    for (node_id, _), (next_id, slot) in pairwise(places):
        if node_id == next_id and (node := view.node(node_id)) is not None:
            free = [
                node_reference(view, target)
                for target in drain_targets(view, service, slot, node)
                if not is_down(target)
            ]
            return causes.CROWDED_MEMBERS.about(
                service, node=node_name(node, node_id), volume=carried_data(service, slot)[:1], free_node=free[:1]
            )
    return None
