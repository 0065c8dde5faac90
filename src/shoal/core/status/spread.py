"""Finds services whose replicas are closer together than they need to be. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import islice

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.volumes.moves.placement import carried_data, drain_targets, may_move
from shoal.core.data.volumes.moves.requests import new_move
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.orchestrate.rebalance import is_rebalanced
from shoal.core.placement.spread import GAP_LEAST
from shoal.core.schedule.proposals import Proposals
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.view import SwarmView
from shoal.errors import ShoalError
from shoal.model.findings import causes
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.status.finding import Finding


def spread_findings(view: SwarmView, service: Service, proposals: Proposals, now_ns: int) -> Iterator[Finding]:
    """Report a service only if a task could be moved, so that the remedy always helps."""
    if not is_replicated(service.spec) or wanted_replicas(service) < 2:
        return
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    node_ids = [task.node_id for task in tasks]
    placement = service.spec.task_template.placement
    has_preferences = placement is not None and bool(placement.preferences)
    if len(set(node_ids)) == len(node_ids) and not has_preferences:
        return

    def lopsided(from_id: str, to_id: str, movable: str = "", volume: str = "", free_node: str = "") -> Finding:
        count = node_ids.count(from_id)
        return causes.LOPSIDED.about(
            service,
            share="all" if count == len(node_ids) else str(count),
            total=len(node_ids),
            full=node_name(view.node(from_id), from_id),
            free=node_name(view.node(to_id), to_id),
            movable=movable,
            volume=volume,
            free_node=free_node,
        )

    if keeps_data(service.spec):
        for volume, source, target in islice(_moves_of_data(view, service, tasks, now_ns), 1):
            yield lopsided(source.id, target.id, volume=volume, free_node=node_reference(view, target))
    elif not is_rebalanced(service):
        for move in proposals.of(service, limit=1).moves:
            yield lopsided(move.from_node_id, move.to_node_id, movable=service.spec.name)


def _moves_of_data(
    view: SwarmView, service: Service, tasks: list[Task], now_ns: int
) -> Iterator[tuple[str, Node, Node]]:
    """Yield the data of one replica on the fullest node, with that node and each emptier one that could take it."""
    # quorums have a finding of their own, and an update has two tasks in a slot
    if has_members(service) or is_under_way(service):
        return
    counts = Counter(task.node_id for task in tasks)
    task = max(tasks, key=lambda each: (counts[each.node_id], each.slot))
    source, own = view.node(task.node_id), carried_data(service, task.slot)
    if source is None or not own or not may_move(view, service, task.slot):
        return
    for target in drain_targets(view, service, task.slot, source):
        if counts[source.id] - counts[target.id] < GAP_LEAST:
            continue
        try:
            move = new_move(view, "", own[0], source, target, now_ns)
        except ShoalError:
            continue
        if sum(name == service.spec.name for name, _ in move.slots) > 1:
            return  # replicas that share a volume would go together
        yield own[0], source, target
