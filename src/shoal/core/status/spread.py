"""Finds services whose replicas are closer together than they need to be. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.orchestrate.rebalance import is_rebalanced
from shoal.core.schedule.proposals import Proposals
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.objects import Service, node_name
from shoal.model.status.finding import Finding


def spread_findings(view: SwarmView, service: Service, proposals: Proposals) -> Iterator[Finding]:
    """Report a service only if rebalancing would move a task, so that the remedy always helps."""
    if not is_replicated(service.spec) or wanted_replicas(service) < 2 or is_rebalanced(service):
        return
    node_ids = [task.node_id for task in view.tasks_of_service(service.id) if task.is_wanted]
    placement = service.spec.task_template.placement
    has_preferences = placement is not None and bool(placement.preferences)
    if len(set(node_ids)) == len(node_ids) and not has_preferences:
        return
    for move in proposals.of(service, limit=1).moves:
        count = node_ids.count(move.from_node_id)
        yield causes.LOPSIDED.about(
            service,
            share="all" if count == len(node_ids) else str(count),
            total=len(node_ids),
            full=node_name(view.node(move.from_node_id), move.from_node_id),
            free=node_name(view.node(move.to_node_id), move.to_node_id),
        )
