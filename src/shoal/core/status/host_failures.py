"""Works out what the loss of each host would cost: which services stay down, and which data is gone. Pure.

People should learn this before a host fails. For example, with three managers, `db` has its only volume on A and `web`
depends on `db`. Losing A stops `db` ("it waits for its data") and `web` ("it depends on db"). A service without data
isn't listed if another node can run it.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.sick_nodes import costs_majority
from shoal.core.data.backups.gaps import DataItem, with_backups
from shoal.core.data.standby.copies import standbys_of
from shoal.core.data.standby.leases import binds
from shoal.core.data.standby.resent_files import resent_files
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import direct_users
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec, reaches
from shoal.core.images.copies import images_only_on
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_members, ready_members
from shoal.core.placement.filters import first_failure, takes_tasks
from shoal.core.placement.nodes import NodeInfo, survey
from shoal.core.placement.requests import request_for
from shoal.core.routes.labels import routing_of
from shoal.core.services.data_sources import has_one_slot, is_part_of, mounted_data
from shoal.core.services.defaults import is_job, restart_policy, wanted_replicas
from shoal.core.settings.service import (
    DEPENDS_ON,
    FAILOVER,
    STATEFUL,
)
from shoal.core.settings.swarm import ADDRESS, ADDRESS_JOB
from shoal.core.tasks.reachability import all_as_reachable, is_down
from shoal.core.view import SwarmView
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.volumes.standby import POOL_LEASES


class HostFailure(Struct):
    """`stops`: the reasons by service. `loses`: data of which it has the only copy.

    `strands_visitors`: it answers for routes or published ports, and nothing would lead their visitors to another node.
    """

    node: Node
    costs_majority: bool
    stops: dict[str, str]
    loses: tuple[DataItem, ...]
    strands_visitors: bool


def host_failures(view: SwarmView, now_ns: int) -> Iterator[HostFailure]:
    """Yield what would happen if one node were lost while the others stay as they are, for each node by name."""
    data = [item for item in with_backups(view) if STATEFUL.of(item.service.spec.labels) is not False]
    infos = survey(filter(takes_tasks, view.nodes()), view, now_ns)
    cluster = view.cluster()
    has_address = cluster is not None and any(setting.is_set(cluster.spec.labels) for setting in (ADDRESS, ADDRESS_JOB))
    has_visitors = any(map(_has_visitors, view.services()))
    with_leases = [service.spec.name for service in view.services() if FAILOVER.of(service.spec.labels)]
    for node in sorted(view.nodes(), key=lambda node: node_name(node, node.id)):
        ends_majority = costs_majority(view, node.id)
        # all of its tasks compete for what the other nodes have left
        spare = _SpareCapacity(view, infos, node, now_ns)
        tasks = {task.service_id: task for task in view.tasks_of_node(node.id) if task.is_wanted}
        stops, single_copies = {}, images_only_on(view, node)
        copied = [source for standby in standbys_of(view, node.id) for source in standby.sources]
        copied += resent_files(view, node.id)
        for service in filter(None, map(view.service, sorted(tasks))):
            reason = _reason_to_stop(view, service, tasks[service.id], ends_majority, spare, copied)
            if not reason and not is_job(service.spec) and (missing := single_copies.get(service.spec.name)):
                reason = "no other node has its image" + ", unless its registry delivers it" * missing.is_pulled
            if reason:
                stops[service.spec.name] = reason
        if ends_majority:
            stops = dict.fromkeys(with_leases, "no manager could renew its lease") | stops
            stops = dict.fromkeys(_without_promises(view, node), "its node could no longer renew its lease") | stops
        loses = (
            item for item in data if item.node_id == node.id and not _members_elsewhere(view, item.service, node.id)
        )
        yield HostFailure(
            node=node,
            costs_majority=ends_majority,
            stops=_with_dependents(view, stops),
            loses=tuple(loses),
            # only a leader renews the lease of the address
            strands_visitors=has_visitors and (ends_majority or not has_address),
        )


def _without_promises(view: SwarmView, lost: Node) -> Iterator[str]:
    """Name the services whose pool's lease only this node could renew while there is no leader."""
    for node_id, lease in POOL_LEASES.all(view).items():
        promisers = (view.node(each) for each in lease.promiser_ids if each != lost.id)
        if node_id != lost.id and all(each is None or is_down(each) for each in promisers):
            bound = [source for each in standbys_of(view, node_id) for source in each.sources if binds(lease, source)]
            yield from (view.revision_of(task).spec.name for task in direct_users(view, bound, node_id))


def reasons_to_stop(view: SwarmView, node: Node, now_ns: int) -> dict[str, str]:
    """Return why services would stay down if their tasks on a node just ended, by their names."""
    spare = _SpareCapacity(view, survey(filter(takes_tasks, view.nodes()), view, now_ns), node, now_ns)
    tasks = {task.service_id: task for task in view.tasks_of_node(node.id) if task.is_wanted}
    services = filter(None, map(view.service, sorted(tasks)))
    # a node that is up is not failed over
    reasons = {each.spec.name: _reason_to_stop(view, each, tasks[each.id], False, spare, []) for each in services}
    return {name: reason for name, reason in reasons.items() if reason}


class _SpareCapacity:
    """What the other nodes have left for the tasks of a lost one. `infos` is shared, so only copies are changed."""

    def __init__(self, view: SwarmView, infos: dict[str, NodeInfo], lost: Node, now_ns: int) -> None:
        self._view, self._shared, self._lost, self._now_ns = view, infos, lost, now_ns
        self._used: dict[str, NodeInfo] = {}

    def place(self, task: Task, service: Service) -> bool:
        """Reserve capacity for a task on the first node that suits it. Return whether there is one."""
        request = request_for(task, self._view.revision_of(task), service)
        volumes = drivers_of_shared(self._view, service.spec)
        for node_id, info in self._shared.items():
            if not all(reaches(info.node, name, driver) for name, driver in volumes.items()):
                continue
            if node_id != self._lost.id and first_failure(request, self._used.get(node_id, info)) is None:
                if node_id not in self._used:
                    self._used |= survey([info.node], self._view, self._now_ns)
                self._used[node_id].add(service.id, request.needs)
                return True
        return False


def _has_visitors(service: Service) -> bool:
    endpoint = service.spec.endpoint_spec
    return bool(endpoint and endpoint.ports) or routing_of(service.spec.labels) is not None


def _members_elsewhere(view: SwarmView, service: Service, node_id: str) -> int:
    if not has_members(service):
        return 0
    return sum(task.node_id != node_id for task in ready_members(view, service).values())


def _reason_to_stop(
    view: SwarmView, service: Service, task: Task, ends_majority: bool, spare: _SpareCapacity, copied: list[str]
) -> str:
    """Return why a service would stay down without the node of this task; empty if it would go on or recover."""
    spec = service.spec
    if is_job(spec):
        return ""
    if ends_majority and (primary := primary_of(view, service.id)) is not None and primary.node_id == task.node_id:
        return "no manager could lead its clients to a new primary"
    if has_members(service):
        keeps_majority = 2 * _members_elsewhere(view, service, task.node_id) > wanted_replicas(service)
        return "" if keeps_majority else "it loses its majority"
    homes = Homes(view)
    group = Companions(view, homes).group_of(service)
    # services that share a volume stay together, so if one waits, all do
    for companion in group or [service]:
        as_mounted = replace(companion, spec=mounted_spec(view, companion.spec))
        if homes.waits(as_mounted, task.slot) and not FAILOVER.of(companion.spec.labels):
            if any(is_part_of(name, copied) for name in mounted_data(as_mounted.spec, companion.id, task.slot)):
                if ends_majority:
                    return "it waits for a majority, and then for a failover"
                return "it waits for its host or a failover"
            if group or has_one_slot(spec):
                return "it waits for its data"
            return f"its replica {task.slot} waits for its data"
    others = all_as_reachable(view.tasks_of_service(service.id), view)
    if any(other.is_wanted and other.is_ready and other.node_id != task.node_id for other in others):
        return ""
    if ends_majority:
        return "no manager could start it elsewhere"
    if restart_policy(spec.task_template).condition == "none":
        return "its restart condition is none"
    return "" if spare.place(task, service) else "no other node can run it"


def _with_dependents(view: SwarmView, stops: dict[str, str]) -> dict[str, str]:
    """Add the services that depend on these, also through a job such as a migration."""
    found = dict(stops)
    causes = [(name, name) for name in stops]
    # the list grows during the loop, which thus reaches the dependents of dependents
    for name, cause in causes:
        for service in view.services():
            spec = service.spec
            if spec.name in dict(causes) or name not in dict(DEPENDS_ON.of(spec.labels)):
                continue
            causes.append((spec.name, cause))
            if not is_job(spec):
                found[spec.name] = f"it depends on {cause}"
    return found
