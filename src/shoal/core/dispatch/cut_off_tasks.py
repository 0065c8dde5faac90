"""Finds the tasks that a broken path cuts off from a service on their networks. Pure.

Suppose that nodes B and C can't reach each other, and the database runs on B. Node A reaches the web task on C, but
that task answers only with errors. A can't see that, so the leader tells all nodes. They then prefer the other web
tasks, if they reach any (`core/paths/backends.py`). New web tasks avoid C as well.
"""

from __future__ import annotations

from collections import defaultdict

from shoal.core.allocate.plan import ingress_ports
from shoal.core.dispatch.traffic import surely_serves_outside, traffic_of
from shoal.core.dispatch.traffic_reasons import serving_tasks
from shoal.core.networks.kinds import OVERLAY_DRIVER
from shoal.core.paths.reports import ReportedPath, failing_paths, nodes_that_still_reach
from shoal.core.services.stateful import has_no_data, has_own_heartbeat
from shoal.core.settings.service import DEPENDS_ON, is_routed
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.status.paths import FROM_DATA, FROM_DEPENDENCY, FROM_EVERYTHING, FROM_SERVICE, PathState

# how many services a request may pass on its way to the one that can't be reached
MAX_HOPS = 3


class _LostServices:
    """The services of one network that don't work for the tasks of one node."""

    def __init__(self) -> None:
        self._unreachable_names: set[str] = set()
        self._names_by_cut_off: dict[int, set[str]] = defaultdict(set)

    def add(self, service: Service, cut_off: int) -> None:
        self._names_by_cut_off[cut_off].add(service.spec.name)

    def add_unreachable(self, service: Service) -> None:
        """Without `depends_on`, a client more likely needs a service with data than any other, such as a worker."""
        self._unreachable_names.add(service.spec.name)
        self.add(service, FROM_SERVICE if has_no_data(service.spec) else FROM_DATA)

    def cut_off_of(self, client: ServiceSpec) -> int:
        """A service isn't its own client."""
        found = [cut_off for cut_off, names in self._names_by_cut_off.items() if names != {client.name}]
        if found and any(name in self._unreachable_names for name, _ in DEPENDS_ON.of(client.labels)):
            found.append(FROM_DEPENDENCY)
        return max(found, default=0)


class CutOffs:
    """How badly tasks are cut off in one state of the swarm: 0 if they aren't, else see `model/status/paths.py`.

    Attributes:
        end_ids: the nodes at an end of a failing path.
        of_tasks: by the ids of the serving tasks that are cut off.
    """

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        # by a node's id, and by whether the network is encrypted
        self._unreachable_ids: dict[tuple[str, bool], set[str]] = defaultdict(set)
        failing = failing_paths(view)
        self._dead_ids = _probably_dead(view, failing)
        for start, end, path in failing:
            # a connection needs both directions, so one end's report counts for the other end too
            self._unreachable_ids[start.id, path.is_encrypted].add(end.id)
            self._unreachable_ids[end.id, path.is_encrypted].add(start.id)
        self.end_ids = {node_id for node_id, _ in self._unreachable_ids}
        service_ids = {task.service_id for node_id in self.end_ids for task in view.tasks_of_node(node_id)}
        services = list(filter(None, map(view.service, service_ids)))
        # Every node reaches a task that is at no end of a failing path, so nobody is cut off from its service. That
        # rules out the large services, which matters because the leader asks after every change.
        self._at_risk = [
            (service, _serving_tasks(view, service))
            for service in services
            if not surely_serves_outside(view, service, self.end_ids)
        ]
        self._at_risk_by_network = _by_network(self._at_risk)
        self.of_tasks: dict[str, int] = {}
        # by the ids of a node and a network; it depends on `of_tasks`
        self._lost: dict[tuple[str, str], _LostServices] = {}
        if self._at_risk or self._dead_ids:
            self._find_cut_off_tasks(services)

    def worst_nodes_for(self, spec: ServiceSpec) -> set[str]:
        """Return the nodes on which a new task would be cut off most badly."""
        by_node = {node_id: self._of_spec(spec, node_id) for node_id in self.end_ids}
        worst = max(by_node.values(), default=0)
        return {node_id for node_id, cut_off in by_node.items() if cut_off and cut_off == worst}

    def unserved_sites(self, node_id: str) -> int:
        """Count the services with a route or a published port that have no working task in a node's reach."""
        count = 0
        for service, tasks in self._at_risk:
            is_site = is_routed(service.spec.labels) or bool(ingress_ports(service.endpoint.ports))
            if not is_site or not tasks:
                continue
            reachable = self._reachable(tasks, node_id, is_encrypted=False)
            if not reachable or self._least(reachable) > self._least(tasks):
                count += 1
        return count

    def _find_cut_off_tasks(self, services: list[Service]) -> None:
        serving = (task for service in services for task in _serving_tasks(self._view, service))
        at_ends = [task for task in serving if task.node_id in self.end_ids]
        for _ in range(MAX_HOPS):
            before, self.of_tasks = self.of_tasks, self._one_hop_further(at_ends)
            if self.of_tasks == before:
                break
            self._lost.clear()

    def _one_hop_further(self, tasks: list[Task]) -> dict[str, int]:
        found = dict(self.of_tasks)
        for task in tasks:
            cut_off = self._of_spec(self._view.revision_of(task).spec, task.node_id)
            if cut_off > found.get(task.id, 0):
                found[task.id] = cut_off
        return found

    def _of_spec(self, spec: ServiceSpec, node_id: str) -> int:
        """`node_id` must be at an end of a failing path."""
        if node_id in self._dead_ids:
            return FROM_EVERYTHING
        networks = spec.task_template.networks
        return max((self._lost_on(node_id, network.target).cut_off_of(spec) for network in networks), default=0)

    def _lost_on(self, node_id: str, network_id: str) -> _LostServices:
        """All tasks of a node share the answer, which keeps the work linear."""
        if (node_id, network_id) not in self._lost:
            lost = self._lost[node_id, network_id] = _LostServices()
            for service, tasks, is_encrypted in self._at_risk_by_network.get(network_id, ()):
                reachable = self._reachable(tasks, node_id, is_encrypted=is_encrypted)
                if not reachable:
                    lost.add_unreachable(service)
                elif self._least(reachable) > self._least(tasks):
                    # the only tasks in reach are cut off themselves
                    lost.add(service, self._least(reachable))
        return self._lost[node_id, network_id]

    def _reachable(self, tasks: list[Task], node_id: str, *, is_encrypted: bool) -> list[Task]:
        unreachable_ids = self._unreachable_ids[node_id, is_encrypted]
        return [task for task in tasks if task.node_id not in unreachable_ids]

    def _least(self, tasks: list[Task]) -> int:
        return min(self.of_tasks.get(task.id, 0) for task in tasks)


def _serving_tasks(view: SwarmView, service: Service) -> list[Task]:
    return serving_tasks(traffic_of(view, service.id, is_internal=True))


def _by_network(services: list[tuple[Service, list[Task]]]) -> dict[str, list[tuple[Service, list[Task], bool]]]:
    """Group services with their tasks by overlay network. The flag says whether that network is encrypted."""
    found = defaultdict(list)
    for service, tasks in services:
        attachments = (each for task in tasks for each in task.attachments if each.driver == OVERLAY_DRIVER)
        for network_id, is_encrypted in {each.network_id: each.encrypted for each in attachments}.items():
            found[network_id].append((service, tasks, is_encrypted))
    return found


def _probably_dead(view: SwarmView, failing: list[ReportedPath]) -> set[str]:
    """With a long heartbeat, a dead node stays ready for a while. Nobody reaches it, and it reports no broken path."""
    if not failing or not has_own_heartbeat(view.cluster()):
        return set()
    reporting_ids = {reported.start.id for reported in failing}
    dead_ids = set()
    for _, end, path in failing:
        is_quiet = end.id not in reporting_ids and end.has_described_itself
        is_host_silent = path.state == PathState.BROKEN and not path.is_encrypted
        if is_quiet and is_host_silent and not nodes_that_still_reach(view, end):
            dead_ids.add(end.id)
    return dead_ids
