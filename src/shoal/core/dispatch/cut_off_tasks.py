"""Finds the tasks that a broken path cuts off from a service on their networks. Pure.

Suppose that nodes B and C can't reach each other, and the database runs on B. Node A reaches the web task on C, but
that task answers only with errors. A can't see that, so the leader tells all nodes. They then prefer the other web
tasks, if they reach any (`core/paths/backends.py`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable

from shoal.core.allocate.plan import ingress_ports
from shoal.core.dispatch.ingress import is_serving
from shoal.core.dispatch.traffic import tasks_for_traffic
from shoal.core.networks.kinds import OVERLAY_DRIVER
from shoal.core.paths.reports import ReportedPath, failing_paths
from shoal.core.services.stateful import has_no_data
from shoal.core.settings.service import is_routed
from shoal.core.view import SwarmView
from shoal.model.objects import Task

# Nobody says which services a task uses. It more likely needs one with data than any other, which may be a worker.
FROM_SERVICE, FROM_DATA = 1, 2


def cut_off_tasks(view: SwarmView, encrypted_network_ids: Collection[str] = ()) -> dict[str, int]:
    """Return `FROM_SERVICE` or `FROM_DATA` for each task that reaches no task of some other service."""
    failing = failing_paths(view)
    found: dict[str, int] = {}
    for is_encrypted in (False, True):
        paths = [reported for reported in failing if reported.path.is_encrypted == is_encrypted]
        for node_id, unreachable_ids in _unreachable_by_node(paths).items():
            by_network = _unreachable_services(view, unreachable_ids)
            for task in filter(is_serving, view.tasks_of_node(node_id)):
                for network_id in _overlay_ids(task) & by_network.keys():
                    if (network_id in encrypted_network_ids) == is_encrypted:
                        found[task.id] = max(found.get(task.id, 0), by_network[network_id])
    return found


def unserved_site_counts(view: SwarmView) -> dict[str, int]:
    """Return, by node id, how many services with a route or a published port have no working task in its reach."""
    plain = [reported for reported in failing_paths(view) if not reported.path.is_encrypted]
    if not plain:
        return {}
    unreachable_by_node, cut_off = _unreachable_by_node(plain), cut_off_tasks(view)
    counts: dict[str, int] = defaultdict(int)
    for service in view.services():
        if not is_routed(service.spec.labels) and not ingress_ports(service.endpoint.ports):
            continue
        serving = list(filter(is_serving, tasks_for_traffic(view, service.id)))
        least_cut_off = min((cut_off.get(task.id, 0) for task in serving), default=0)
        working_ids = {task.node_id for task in serving if cut_off.get(task.id, 0) == least_cut_off}
        for node_id, unreachable_ids in unreachable_by_node.items():
            if working_ids and working_ids <= unreachable_ids:
                counts[node_id] += 1
    return counts


def _unreachable_by_node(paths: Iterable[ReportedPath]) -> dict[str, set[str]]:
    """A connection needs both directions, so one end's report counts for the other end too."""
    unreachable: dict[str, set[str]] = defaultdict(set)
    for start, end, _ in paths:
        unreachable[start.id].add(end.id)
        unreachable[end.id].add(start.id)
    return unreachable


def _unreachable_services(view: SwarmView, node_ids: set[str]) -> dict[str, int]:
    """Return the networks with a service that serves only on these nodes, each with the worst kind of such a loss."""
    service_ids = {task.service_id for node_id in node_ids for task in view.tasks_of_node(node_id)}
    by_network: dict[str, int] = {}
    for service in filter(None, map(view.service, service_ids)):
        serving = list(filter(is_serving, tasks_for_traffic(view, service.id, is_internal=True)))
        if any(task.node_id not in node_ids for task in serving):
            continue
        loss = FROM_SERVICE if has_no_data(service.spec) else FROM_DATA
        for task in serving:
            for network_id in _overlay_ids(task):
                by_network[network_id] = max(by_network.get(network_id, 0), loss)
    return by_network


def _overlay_ids(task: Task) -> set[str]:
    return {attachment.network_id for attachment in task.attachments if attachment.driver == OVERLAY_DRIVER}
