"""Chooses the nodes to ask about a service's usage, and adds up their answers. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.settings.service import is_routed
from shoal.core.view import SwarmView
from shoal.model.objects import Node, Service
from shoal.model.usage import UsagePoint

MAX_NODES_QUERIED = 100


def nodes_of_service(view: SwarmView, service: Service) -> tuple[list[Node], set[str]]:
    """Return the nodes to ask, and the ids of all without which the sums are too low.

    Any node may have had a task within the hour, but those that are known to come first. Every node serves the routes.
    """
    with_tasks = {task.node_id for task in view.tasks_of_service(service.id) if not task.status.state.is_terminal}
    nodes = sorted(view.nodes(), key=lambda node: (node.id not in with_tasks, node.id))
    needed = {node.id for node in nodes if node.id in with_tasks or is_routed(service.spec.labels)}
    return nodes[:MAX_NODES_QUERIED], needed


def total(points: Iterable[UsagePoint]) -> UsagePoint:
    """Return the sum of what several nodes have measured at about the same time."""
    parts = tuple(points)
    return UsagePoint(
        at_seconds=max((each.at_seconds for each in parts), default=0),
        cpu_cores=sum(each.cpu_cores for each in parts),
        memory_bytes=sum(each.memory_bytes for each in parts),
        requests=sum(each.requests for each in parts),
        errors=sum(each.errors for each in parts),
    )


def totals_by_time(points: Iterable[UsagePoint]) -> list[UsagePoint]:
    """Return the sum for each period, oldest first."""
    periods: dict[int, list[UsagePoint]] = {}
    for point in points:
        periods.setdefault(point.at_seconds, []).append(point)
    return [total(periods[at_seconds]) for at_seconds in sorted(periods)]
