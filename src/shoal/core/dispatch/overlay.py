"""The desired state of overlay networks: which tasks are attached, under which names, behind which virtual
addresses.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import msgspec

from shoal.core.dispatch.ingress import awaits_health, prefers_near, reachable
from shoal.core.dispatch.traffic_reasons import Reason, Traffic, serving_tasks
from shoal.core.members.primary import primary_of
from shoal.core.networks.aliases import alias_ranks
from shoal.core.networks.kinds import overlay_options
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.services.stack import follows_compose
from shoal.core.settings.service import AUTOSCALE, BALANCING, PRIMARY, READY
from shoal.core.tasks.container_config import host_name, task_name
from shoal.core.tasks.reachability import all_as_reachable
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.model.base import replace
from shoal.model.netstate import DataPath, DataPathChange, Overlay, OverlayEndpoint, OverlayService, Peer
from shoal.model.objects import Cluster, Network, Node, Service, Task
from shoal.model.states import TaskState


def overlay_of(network: Network) -> Overlay:
    """Return a network without its services."""
    options = overlay_options(network.spec.options)
    return Overlay(
        network_id=network.id,
        name=network.spec.name,
        vni=network.vni,
        subnets=network.subnets,
        gateways=network.gateways,
        mtu_bytes=options.mtu_bytes,
        internal=network.spec.internal,
        encrypted=options.encrypted,
        stack=network.spec.labels.get(NAMESPACE_LABEL, ""),
    )


def overlay_service(
    network_id: str,
    service_id: str,
    service: Service | None,
    decisions: Iterable[Traffic],
    view: SwarmView,
) -> OverlayService | None:
    """Return a service's part of an overlay network, None if it has none.

    A removed service has no names or virtual addresses any more, but its last tasks stay reachable until they end.
    """
    placed = reachable(decisions)
    found = (_endpoint(network_id, service, traffic, view) for traffic in placed)
    endpoints = _prefer_healthy([endpoint for endpoint in found if endpoint is not None], placed)
    if service is None:
        return OverlayService(service_id=service_id, endpoints=endpoints) if endpoints else None
    if PRIMARY.is_set(service.spec.labels):
        endpoints = _with_roles(view, service, endpoints, placed)
    is_single = _is_single(view, service)
    if is_single and not any(each.serving for each in endpoints):
        # A database may be healthy only after another service has set it up. `service_healthy` is for those who wait.
        wanted = {task.id for task, reason in placed if reason is Reason.NOT_READY}
        endpoints = tuple(replace(each, serving=each.awaits_health and each.task_id in wanted) for each in endpoints)
    # an alias lasts as long as a task that was created with it serves
    serving = {task.spec_version: task for task in serving_tasks(placed)}
    specs = (service.spec, *(view.revision_of(task).spec for task in serving.values()))
    attachments = [each for spec in specs for each in spec.task_template.networks if each.target == network_id]
    virtual_ips = tuple(
        each.address.partition("/")[0] for each in service.endpoint.virtual_ips if each.network_id == network_id
    )
    if not attachments and not endpoints and not virtual_ips:
        return None
    aliases = (alias for attachment in attachments for alias in attachment.aliases)
    return OverlayService(
        service_id=service_id,
        names=tuple(dict.fromkeys((service.spec.name, *aliases))),
        virtual_ips=virtual_ips,
        affinity=BALANCING.of(service.spec.labels),
        endpoints=endpoints,
        stack=service.spec.labels.get(NAMESPACE_LABEL, ""),
        alias_ranks=alias_ranks(view, service, network_id, specs),
        is_single=is_single,
        prefers_near=len(endpoints) > 1 and prefers_near(service),
    )


def _is_single(view: SwarmView, service: Service) -> bool:
    spec = service.spec
    if NAMESPACE_LABEL not in spec.labels or not is_replicated(spec) or replicas_of(spec) != 1:
        return False
    return not any(each.is_set(spec.labels) for each in (AUTOSCALE, PRIMARY, READY)) and follows_compose(view, spec)


def _with_roles(
    view: SwarmView, service: Service, endpoints: Iterable[OverlayEndpoint], decisions: list[Traffic]
) -> tuple[OverlayEndpoint, ...]:
    primary = primary_of(view, service.id)
    tasks = (each.task for each in decisions if not each.is_ending)
    ready = {task.id for task in all_as_reachable(tasks, view) if task.is_wanted and task.is_ready}
    return tuple(
        replace(
            each,
            is_standby=each.task_id in ready and not each.serving,
            is_displaced=primary is not None and each.task_id != primary.id,
        )
        for each in endpoints
    )


def _endpoint(network_id: str, service: Service | None, traffic: Traffic, view: SwarmView) -> OverlayEndpoint | None:
    task = traffic.task
    node = view.node(task.node_id)
    attachment = next((each for each in task.attachments if each.network_id == network_id), None)
    if attachment is None or node is None or not attachment.addresses:
        return None
    hostname = host_name(task, view.revision_of(task), node.description) if service is not None else ""
    serving = (service is not None or task.container is not None) and traffic.serves
    has_early_name = not serving and not traffic.is_ending and task.status.state >= TaskState.STARTING
    return OverlayEndpoint(
        task_id=task.id,
        name=_name(service, task),
        addresses=tuple(address.partition("/")[0] for address in attachment.addresses),
        node_number=node.number,
        aliases=_aliases(task, hostname),
        serving=serving,
        early_name=hostname if has_early_name else "",
        awaits_health=awaits_health(task) and not traffic.counts_as_running,
    )


def _prefer_healthy(endpoints: list[OverlayEndpoint], decisions: Iterable[Traffic]) -> tuple[OverlayEndpoint, ...]:
    """Take the early name from tasks that aren't healthy, if a healthy one that an update withholds has it too."""
    healthy = {each.task.id for each in decisions if each.counts_as_running}
    taken = {each.early_name for each in endpoints if each.early_name and each.task_id in healthy}
    return tuple(
        replace(each, early_name="") if each.early_name in taken and each.task_id not in healthy else each
        for each in endpoints
    )


def _name(service: Service | None, task: Task) -> str:
    if task.container is not None:
        return task.container.name
    return task_name(service.spec.name, task) if service is not None else ""


def _aliases(task: Task, hostname: str) -> tuple[str, ...]:
    """Return the names of a single task: its host name, and its container's short id, which is the default one."""
    if task.container is not None:
        return (task.container.container_id[:SHORT_ID_LENGTH], *task.container.aliases)
    container = task.status.container
    short_id = container.container_id[:SHORT_ID_LENGTH] if container is not None else ""
    return tuple(name for name in (short_id, hostname or task.status.hostname) if name)


def peer_of(node: Node) -> Peer | None:
    """Return where packets for a node are sent, None if it never connected."""
    address = node.description.data_path_address or node.status.address
    if not address:
        return None
    return Peer(
        node_number=node.number,
        address=address,
        wireguard_key=node.description.wireguard_key,
        wireguard_port=node.description.wireguard_port,
        other_sources=tuple(sorted({node.status.address, *node.description.inner_addresses} - {address, ""})),
    )


def data_path(peers: Iterable[Peer], cluster: Cluster | None) -> DataPath:
    """Return the addresses of a swarm's nodes, sorted by node number."""
    return DataPath(
        port=cluster.data_path_port if cluster is not None else DataPath().port,
        key_generation=cluster.network_key_generation if cluster is not None else 0,
        peers=tuple(sorted(peers, key=lambda peer: peer.node_number)),
        mesh_vni=cluster.first_vni if cluster is not None else DataPath().mesh_vni,
    )


def data_path_digest(path: DataPath) -> str:
    """Return what a node and a manager compare to find out whether they have the same data path."""
    return hashlib.sha256(msgspec.msgpack.encode(path)).hexdigest()


def data_path_change(before: DataPath, after: DataPath) -> DataPathChange:
    """Return the difference between two states."""
    known = {peer.node_number: peer for peer in before.peers}
    changed = tuple(peer for peer in after.peers if known.pop(peer.node_number, None) != peer)
    return DataPathChange(
        port=after.port,
        key_generation=after.key_generation,
        peers=changed,
        removed_node_numbers=tuple(known),
        mesh_vni=after.mesh_vni,
    )


def changed_data_path(before: DataPath, change: DataPathChange) -> DataPath:
    """Return the state after a change."""
    peers = {peer.node_number: peer for peer in (*before.peers, *change.peers)}
    for number in change.removed_node_numbers:
        peers.pop(number, None)
    ordered = tuple(sorted(peers.values(), key=lambda peer: peer.node_number))
    return DataPath(port=change.port, key_generation=change.key_generation, peers=ordered, mesh_vni=change.mesh_vni)
