"""Finds the node that a service must or should have because of the other services of its stack.

A Compose file is written for one host. If `app` writes a volume that `nginx` reads, they form a *group*, and must have
the same node. So must services that share a tmpfs volume, and a proxy with the sites that it finds by their labels.

A database and a queue with separate volumes only *prefer* the same node: on two, the loss of either would stop the
stack.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import cached_property

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.one_copy import disk_volumes, keeps_one_copy
from shoal.core.data.volumes.sharing import asks_for_copies, memory_volumes, sharing_groups
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import has_named_volumes, has_one_slot, runs_once, sources_of
from shoal.core.services.label_proxies import is_label_proxy, is_site, proxies_and_sites
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import HOME
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.deployments import DEPLOYMENT_HEADS, DeploymentHead
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability


class Companions:
    """Answers questions about one state of the swarm, and the placements that were noted since."""

    def __init__(self, view: SwarmView, homes: Homes) -> None:
        self._view = view
        self._homes = homes
        self._groups: dict[str, dict[str, list[Service]]] = {}
        self._placed: dict[str, str] = {}
        # by stack and service; a round asks for each task of a stack
        self._single_copies: dict[str, dict[str, str]] = {}

    def group_of(self, service: Service) -> list[Service]:
        """Return the services whose tasks must all have one node, including this one; empty if there are none."""
        stack = stack_label(service.spec)
        if not stack or not (has_named_volumes(service.spec) or is_site(service.spec) or is_label_proxy(service.spec)):
            return []
        if stack not in self._groups:
            self._groups[stack] = {member.id: group for group in self._find_groups(stack) for member in group}
        return self._groups[stack].get(service.id, [])

    def note_placed(self, service: Service, node_id: str) -> None:
        self._placed[service.id] = node_id
        places = self._single_copies.get(stack_label(service.spec), {})
        if node_id and service.id in places:
            places[service.id] = node_id

    def required_node(self, task: Task, service: Service) -> Node | None:
        """Return the node that a task's group already has, if its constraints allow that."""
        for node_id in self._places(task, self.group_of(service)):
            node = self._view.node(node_id)
            if may_run_on(self._view.revision_of(task).spec, node):
                return node
        return None

    def preferred_nodes(self, service: Service) -> list[str]:
        """Return the nodes on which a service's data would add no way for its stack to fail, the best first."""
        stack = stack_label(service.spec)
        # a proxy is created before its sites, and so can't know yet whether they have data
        has_data = any(map(self._has_single_copy, (service, *self.group_of(service))))
        if not stack or not (has_data or is_label_proxy(service.spec)):
            return []
        if node_ids := self.data_nodes(stack):
            return node_ids
        # the service for which the deployment has chosen a home may be created after this one
        newest_first = sorted(self._deployments.get(stack, []), key=lambda deployment: -deployment.number)
        return [deployment.home_id for deployment in newest_first]

    def proxy_nodes(self) -> list[str]:
        """Return the nodes on which a proxy would find a new site."""
        proxies = (proxy for proxy in self._view.services() if is_label_proxy(proxy.spec))
        return [task.node_id for proxy in proxies for task in self._view.tasks_of_service(proxy.id) if task.is_wanted]

    def data_nodes(self, stack: str) -> list[str]:
        """Return the nodes that have unreplicated data of a stack, the one with the most services first."""
        if stack not in self._single_copies:
            services = filter(self._has_single_copy, self._services_of(stack))
            places = {service.id: self._placed.get(service.id) or self._homes.node_of(service) for service in services}
            self._single_copies[stack] = places
        counts = Counter(self._single_copies[stack].values())
        return [node_id for node_id, _ in counts.most_common() if node_id]

    def _has_single_copy(self, service: Service) -> bool:
        spec = service.spec
        is_single = has_one_slot(spec) or HOME.is_set(spec.labels) or bool(self.group_of(service))
        return is_single and not runs_once(spec) and not asks_for_copies(spec) and bool(sources_of(spec, service.id, 1))

    def _places(self, task: Task, group: list[Service]) -> Iterator[str]:
        """Yield the nodes of a group's data, and then those on which its other tasks are going to stay."""
        view = self._view
        for service in group:
            if self._homes.waits(service):
                yield self._homes.node_of(service)
        for service in group:
            yield self._placed.get(service.id, "")
            for other in view.tasks_of_service(service.id):
                is_alive = other.is_wanted and not other.status.state.is_terminal
                is_own_slot = (other.service_id, other.slot) == (task.service_id, task.slot)
                # an update that brings a service's first volume is about to replace the tasks without any
                has_volumes = has_named_volumes(view.revision_of(other).spec) or bool(other.anonymous_volumes)
                is_outdated = has_named_volumes(service.spec) and not has_volumes
                if is_alive and not is_own_slot and not is_outdated and _keeps_tasks(view.node(other.node_id)):
                    yield other.node_id

    def _find_groups(self, stack: str) -> Iterator[list[Service]]:
        view = self._view
        # a proxy ties its sites together, whatever stacks they are in
        linked = {stack_label(spec) for pair in self._proxied for spec in pair}
        stacks = sorted(linked) if stack in linked else [stack]
        services = {service.spec.name: service for name in stacks for service in self._services_of(name)}
        specs = [
            service.spec for service in services.values() if keeps_one_copy(view, self._homes.catalog, service.spec)
        ]
        written = {name for spec in specs for name, is_written in disk_volumes(view, spec).items() if is_written}
        in_memory = Counter(name for spec in specs for name in memory_volumes(spec))

        names = {spec.name for spec in specs}
        pairs = [(proxy.name, site.name) for proxy, site in self._proxied if {proxy.name, site.name} <= names]

        def ties(spec: ServiceSpec) -> set[str]:
            """Return names for all that a service shares. Services with a name in common are in one group."""
            shared_in_memory = {name for name in memory_volumes(spec) if in_memory[name] > 1}
            proxies = {f"proxy {proxy}" for proxy, site in pairs if spec.name in (proxy, site)}
            return proxies | shared_in_memory | written.intersection(disk_volumes(view, spec))

        for group in sharing_groups(list(filter(ties, specs)), lambda _path: False, ties):
            # if they are apart, the proxy's node counts
            yield [services[spec.name] for spec in sorted(group, key=lambda member: not is_label_proxy(member))]

    @cached_property
    def _deployments(self) -> dict[str, list[DeploymentHead]]:
        """By stack, the deployments that have chosen a home."""
        by_stack: dict[str, list[DeploymentHead]] = {}
        for deployment in DEPLOYMENT_HEADS.all(self._view).values():
            if deployment.home_id:
                by_stack.setdefault(deployment.stack, []).append(deployment)
        return by_stack

    @cached_property
    def _stacks(self) -> dict[str, list[Service]]:
        stacks: dict[str, list[Service]] = {}
        for service in self._view.services():
            stacks.setdefault(stack_label(service.spec), []).append(service)
        return stacks

    @cached_property
    def _proxied(self) -> list[tuple[ServiceSpec, ServiceSpec]]:
        return proxies_and_sites([service.spec for service in self._view.services()])

    def _services_of(self, stack: str) -> list[Service]:
        return self._stacks.get(stack, [])


def _keeps_tasks(node: Node | None) -> bool:
    if node is None or is_down(node):
        return False
    return node.spec.availability != Availability.DRAIN and not shutdown_stage(node)
