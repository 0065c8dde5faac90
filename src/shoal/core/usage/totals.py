"""Chooses the nodes to ask about a service's usage, and adds up their answers. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from shoal.core.settings.service import is_routed
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Node, Service
from shoal.model.status.usage import UsagePoint

MAX_NODES_QUERIED = 100


def nodes_of_service(view: SwarmView, service: Service) -> tuple[list[Node], set[str]]:
    """Return the nodes to ask, and the ids of all without which the sums are too low.

    Any node may have had a task in the past, but those that are known to come first. Every node serves the routes.
    """
    with_tasks = {task.node_id for task in view.tasks_of_service(service.id) if not task.status.state.is_terminal}
    nodes = sorted(view.nodes(), key=lambda node: (node.id not in with_tasks, node.id))
    needed = {node.id for node in nodes if node.id in with_tasks or is_routed(service.spec.labels)}
    return nodes[:MAX_NODES_QUERIED], needed


def total(points: Iterable[UsagePoint]) -> UsagePoint:
    """Return the sum of what several nodes have measured at about the same time."""
    parts = tuple(points)
    # an answer may come in a later period than its request
    timed = [(each.response_seconds, each.requests or 1e-6) for each in parts if each.response_seconds is not None]
    weight = sum(requests for _, requests in timed)
    return UsagePoint(
        at_seconds=max((each.at_seconds for each in parts), default=0),
        cpu_cores=sum(each.cpu_cores for each in parts),
        memory_bytes=sum(each.memory_bytes for each in parts),
        requests=sum(each.requests for each in parts),
        errors=sum(each.errors for each in parts),
        response_seconds=sum(seconds * requests for seconds, requests in timed) / weight if timed else None,
        peak_memory_bytes=sum(each.peak_memory_bytes for each in parts),
    )


def totals_by_time(points: Iterable[UsagePoint]) -> list[UsagePoint]:
    """Return the sum for each period, oldest first."""
    periods: dict[int, list[UsagePoint]] = {}
    for point in points:
        periods.setdefault(point.at_seconds, []).append(point)
    return [total(periods[at_seconds]) for at_seconds in sorted(periods)]


def past_of_service(
    view: SwarmView, by_node: Mapping[str, Sequence[UsagePoint]], needed_ids: Iterable[str]
) -> list[UsagePoint]:
    """Return the sums by period. A period is incomplete without a node that is needed, or has ever had a part."""
    sums = totals_by_time(point for points in by_node.values() for point in points)
    involved = {node_id for node_id, points in by_node.items() if any(each.memory_bytes for each in points)}
    incomplete: set[int] = set()
    for node in filter(None, map(view.node, involved.union(needed_ids))):
        measured = {each.at_seconds for each in by_node.get(node.id, ()) if not each.is_incomplete}
        joined_at_seconds = node.meta.created_at_ns / SECOND_NS
        # the nodes don't begin the present period at the same moment
        expected = sums[:-1] if node.id in by_node else sums
        incomplete |= {each.at_seconds for each in expected if each.at_seconds >= joined_at_seconds} - measured
    return [replace(each, is_incomplete=each.at_seconds in incomplete) for each in sums]
