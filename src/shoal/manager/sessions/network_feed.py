"""Derives the network state that nodes need from the store's feed, once for all sessions of the leader.

Only services affected by a batch of changes are recomputed. `session_feed.py` decides which sessions to notify.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator

from shoal.core.allocate.plan import requested_ingress_ports
from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.cluster.sick_nodes import DISK_FAULTS
from shoal.core.confinement import Confinement
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.dispatch.ingress import Published, is_placed, mesh_ports, publish
from shoal.core.dispatch.overlay import (
    data_path,
    data_path_change,
    data_path_digest,
    overlay_of,
    overlay_service,
    peer_of,
)
from shoal.core.dispatch.traffic import traffic_of
from shoal.core.dispatch.traffic_reasons import Share
from shoal.core.networks.keys import is_encrypted
from shoal.core.networks.kinds import OVERLAY_DRIVER, is_overlay
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.paths.reports import PATH_REPORTS, failing_paths
from shoal.core.settings.service import is_routed
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import NODE_SILENCES
from shoal.manager.lookup import ingress_network
from shoal.manager.loop_failures import LoopFailures
from shoal.manager.routes.feed import RouteFeed
from shoal.model.base import Struct, replace
from shoal.model.members import PRIMARIES
from shoal.model.netstate import DataPath, DataPathChange, IngressState, OverlayService, OverlayUpdate, Peer
from shoal.model.objects import Network, Node, Record, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.store.apply import Change
from shoal.store.feed import ChangeBatch
from shoal.store.store import Store
from shoal.store.view import View


class NetworkChanges(Struct):
    """What a batch changed.

    `everywhere`: the routing mesh or the routes, which all nodes need at once. `peers`: the data path, which all nodes
    need, too. `moved`: nodes that others may send packets to already have another address. `services`: per overlay
    network the affected services.
    """

    everywhere: bool = False
    peers: bool = False
    moved: bool = False
    services: dict[str, frozenset[str]] = {}


class NetworkFeed:
    """The desired network state of all nodes, as of `version`."""

    def __init__(self, store: Store, kept_ids: Container[str] = ()) -> None:
        """`kept_ids`: see `traffic_of`. Its owner changes it, and names the services to `update`."""
        self._store = store
        self._kept_ids = kept_ids
        self._published: dict[str, Published] = {}
        self._overlays: dict[str, dict[str, OverlayService]] = {}
        self._networks_of_service: dict[str, frozenset[str]] = {}
        self.failures = LoopFailures("network state", store.clock)
        # the services and host names that keep their earlier state, because the present one could not be computed
        self.left_out: tuple[str, ...] = ()
        self.version = 0
        self.mesh = IngressState()
        self._has_failing_paths = False
        self.routes = RouteFeed()
        # that of the last change of the routes
        self.routes_version = 0
        self._peers: dict[str, Peer] = {}
        self._data_path: DataPath | None = DataPath()
        # of `_data_path`; empty until it is needed
        self._path_digest = ""
        # most sessions have the same state, so they share the difference to the current one
        self._path_changes: dict[int, tuple[DataPath, DataPathChange]] = {}

    @property
    def data_path(self) -> DataPath:
        """The addresses of all nodes. The same object is returned until they change."""
        if self._data_path is None:
            self._data_path = data_path(self._peers.values(), self._store.view.cluster())
            self._path_changes.clear()
            self._path_digest = ""
        return self._data_path

    def find_data_path(self, digest: str) -> DataPath | None:
        """Return the data path if it has this digest. In a large swarm, it is most of what a new session would send."""
        if not digest:
            return None
        current = self.data_path
        self._path_digest = self._path_digest or data_path_digest(current)
        return current if digest == self._path_digest else None

    def own_data_path(self, node_id: str) -> DataPath:
        """Return the data path of a node that knows only itself."""
        own = self._peers.get(node_id)
        return data_path((own,) if own is not None else (), self._store.view.cluster())

    def data_path_change(self, before: DataPath) -> DataPathChange:
        """Return the difference between an earlier data path and the current one."""
        after = self.data_path
        found = self._path_changes.get(id(before))
        if found is None:
            # the entry refers to the earlier state, too, so that its id stays unique
            found = self._path_changes[id(before)] = (before, data_path_change(before, after))
        return found[1]

    def networks_of_node(self, node_id: str) -> frozenset[str]:
        """Return the overlay networks of a node's tasks, not counting finished tasks."""
        return frozenset(
            attachment.network_id
            for task in self._store.view.tasks_of_node(node_id)
            if is_placed(task)
            for attachment in task.attachments
            if attachment.driver == OVERLAY_DRIVER
        )

    def nodes_on(self, network_id: str) -> frozenset[int]:
        """Return the numbers of the nodes that take part in an overlay network."""
        services = self._overlays.get(network_id, {}).values()
        return frozenset(endpoint.node_number for service in services for endpoint in service.endpoints)

    def full_update(self, network_id: str) -> OverlayUpdate | None:
        """Return the full state of an overlay network, None if it no longer exists."""
        network = self._store.view.get(Network, network_id)
        if network is None:
            return None
        services = self._overlays.get(network_id, {})
        return OverlayUpdate(
            overlay=overlay_of(network), complete=True, services=tuple(services[id_] for id_ in sorted(services))
        )

    def partial_update(self, network_id: str, service_ids: frozenset[str]) -> OverlayUpdate | None:
        """Return the state of some services on an overlay network, None if the network no longer exists."""
        network = self._store.view.get(Network, network_id)
        if network is None:
            return None
        services = self._overlays.get(network_id, {})
        ordered = sorted(service_ids)
        return OverlayUpdate(
            overlay=overlay_of(network),
            services=tuple(services[id_] for id_ in ordered if id_ in services),
            removed_service_ids=tuple(id_ for id_ in ordered if id_ not in services),
        )

    def update(self, batch: ChangeBatch, service_ids: Iterable[str] = ()) -> NetworkChanges:
        """Recompute these services and what `batch` affects; return the differences."""
        view = self._store.view
        self.version = self._store.consensus.applied_index
        if batch.gap:
            self._published.clear()
            self._overlays.clear()
            self._networks_of_service.clear()
            tasks = (task.service_id for task in view.find(Task))
            affected = dict.fromkeys((*(service.id for service in view.find(Service)), *tasks))
        else:
            affected = dict.fromkeys((*_services_of(view, batch), *service_ids, *self.left_out))
        confinement = Confinement()
        network = ingress_network(view)
        encrypted = network is not None and is_encrypted(network)
        mesh_differs = batch.gap or encrypted != self.mesh.encrypted
        differing: dict[str, set[str]] = {}
        for service_id in affected:
            with confinement.to(service_id):
                mesh_differs |= self._update_published(view, network, service_id)
                for network_id in self._update_overlays(view, service_id):
                    differing.setdefault(network_id, set()).add(service_id)
        cut_off = self.mesh.cut_off_tasks
        with confinement.to("broken paths"):
            cut_off = self._find_cut_off_tasks(view, batch)
        mesh_differs |= cut_off != self.mesh.cut_off_tasks
        had_routes = bool(self.routes.state.routes)
        routes_differ = self.routes.update(view, batch, affected, confinement)
        if mesh_differs or had_routes != bool(self.routes.state.routes):
            self._set_mesh(encrypted, cut_off)
        if routes_differ:
            self.routes_version = self.version
        self.left_out = tuple(confinement.errors)
        self.failures.set_confined("update", confinement.errors)
        moved = any(
            change.id in self._peers and isinstance(change.new, Node) and peer_of(change.new) != self._peers[change.id]
            for change in batch.changes
        )
        peers_differ = self._update_peers(view, batch)
        return NetworkChanges(
            everywhere=mesh_differs or routes_differ,
            peers=peers_differ,
            moved=moved,
            services={network_id: frozenset(ids) for network_id, ids in differing.items()},
        )

    def _find_cut_off_tasks(self, view: View, batch: ChangeBatch) -> dict[str, int]:
        """A dead node leaves reports behind, its own and its peers'. Changes of tasks don't pay for reading them."""
        if batch.gap or any(change.kind == "node" or _is_path_report(change) for change in batch.changes):
            self._has_failing_paths = bool(failing_paths(view))
        return CutOffs(view).of_tasks if self._has_failing_paths else {}

    def renew_mesh(self) -> None:
        """Give the mesh the current version, so that sessions send it again."""
        self.mesh = replace(self.mesh, version=self.version)

    def _update_published(self, view: View, network: Network | None, service_id: str) -> bool:
        """Return whether what a service publishes has changed."""
        before = self._published.get(service_id, Published())
        published = Published()
        is_reached = any(requested_ingress_ports(spec) or is_routed(spec.labels) for spec in _specs(view, service_id))
        if network is not None and (is_reached or before != published):
            published = publish(view.service(service_id), traffic_of(view, service_id), view, network.id)
        if published == Published():
            self._published.pop(service_id, None)
        else:
            self._published[service_id] = published
        return published != before

    def _set_mesh(self, encrypted: bool, cut_off: dict[str, int]) -> None:
        ports = mesh_ports(self._published.values(), bool(self.routes.state.routes))
        endpoints = (endpoint for published in self._published.values() for endpoint in published.endpoints)
        self.mesh = IngressState(
            version=self.version,
            ports=tuple(ports),
            endpoints=tuple(sorted(endpoints, key=lambda endpoint: endpoint.task_id)),
            encrypted=encrypted,
            cut_off_tasks=cut_off,
        )

    def _update_overlays(self, view: View, service_id: str) -> Iterator[str]:
        """Yield the overlay networks on which a service has changed."""
        before = self._networks_of_service.get(service_id, frozenset())
        service = view.get(Service, service_id)
        targets = [each.target for each in service.spec.task_template.networks] if service is not None else []
        # tasks without a service may be attachments of standalone containers
        if (
            not before
            and service is not None
            and not any(spec.task_template.networks for spec in _specs(view, service_id))
        ):
            return
        decisions = traffic_of(view, service_id, is_internal=True, kept_ids=self._kept_ids)
        tasks = (each.task for each in decisions if each.share is not Share.IS_RESET)
        attached = (each.network_id for task in tasks for each in task.attachments if each.driver == OVERLAY_DRIVER)
        now: set[str] = set()
        for network_id in dict.fromkeys((*before, *targets, *attached)):
            network = view.get(Network, network_id)
            found = None
            if network is not None and is_overlay(network):
                found = overlay_service(network_id, service_id, service, decisions, view)
            services = self._overlays.get(network_id, {})
            if found is not None:
                now.add(network_id)
            if found == services.get(service_id):
                continue
            if found is None:
                del services[service_id]
                if not services:
                    del self._overlays[network_id]
            else:
                self._overlays.setdefault(network_id, services)[service_id] = found
            yield network_id
        if now:
            self._networks_of_service[service_id] = frozenset(now)
        else:
            self._networks_of_service.pop(service_id, None)

    def _update_peers(self, view: View, batch: ChangeBatch) -> bool:
        """Update the data path from the changed nodes; return whether it differs."""
        if batch.gap:
            peers = {node.id: peer for node in view.find(Node) if (peer := peer_of(node)) is not None}
            differs = peers != self._peers
            self._peers = peers
        else:
            differs = False
            for node_id in {change.id for change in batch.changes if change.kind == "node"}:
                node = view.get(Node, node_id)
                peer = peer_of(node) if node is not None else None
                if peer == self._peers.get(node_id):
                    continue
                differs = True
                if peer is None:
                    del self._peers[node_id]
                else:
                    self._peers[node_id] = peer
        if batch.gap or any(change.kind == "cluster" for change in batch.changes):
            differs |= data_path((), view.cluster()) != replace(self.data_path, peers=())
        if differs:
            self._data_path = None
        return differs


def _specs(view: View, service_id: str) -> Iterator[ServiceSpec]:
    """Yield every spec that a task of the service may have. That is much cheaper than looking at its tasks."""
    return (revision.spec for revision in view.revisions_of(service_id))


def _services_of(view: View, batch: ChangeBatch) -> Iterator[str]:
    """Yield the services whose network state may be affected by a batch of changes."""
    for change in batch.changes:
        value = change.new or change.old
        if isinstance(value, Task):
            yield value.service_id
        elif isinstance(value, Service):
            yield value.id
        elif isinstance(value, Record) and value.topic == PRIMARIES.topic:
            yield PRIMARIES.key_of(value)
        elif isinstance(value, Record) and value.topic == DISK_FAULTS.topic:
            yield from (task.service_id for task in view.tasks_of_node(DISK_FAULTS.key_of(value)))
        elif isinstance(value, Record) and value.topic == NODE_SILENCES.topic:
            yield from (task.service_id for task in view.tasks_of_node(NODE_SILENCES.key_of(value)))
        elif isinstance(value, Node) and _seen_by_tasks(change.old) != _seen_by_tasks(change.new):
            yield from (task.service_id for task in view.tasks_of_node(value.id))
    has_node_change = any(change.kind == "node" for change in batch.changes)
    if any(map(_is_path_report, batch.changes)) or (has_node_change and view.records(PATH_REPORTS.topic)):
        # their tasks keep their connections while any node still reaches them
        for node in filter(is_down, view.nodes()):
            yield from (task.service_id for task in view.tasks_of_node(node.id))
        # a node may need the tasks of both releases now, or no longer
        yield from (service.id for service in view.services() if is_under_way(service))


def _is_path_report(change: Change) -> bool:
    value = change.new or change.old
    return isinstance(value, Record) and value.topic == PATH_REPORTS.topic


def _seen_by_tasks(node: object) -> tuple[object, ...] | None:
    """Return what the network state of a node's tasks depends on. Host names may be made from the description."""
    return (is_down(node), node.status.host, shutdown_stage(node), node.description) if isinstance(node, Node) else None
