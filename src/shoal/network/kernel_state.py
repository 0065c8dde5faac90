"""What the kernel has of a node's network, and the order in which it is changed. Blocking.

No packet is lost while tasks come and go, because every change follows one rule: the path to a task exists before
anything leads there, and goes after nothing does any more.

    published ports     routes to new tasks -> balancing changes -> routes to old tasks go      `_update_ingress`
    overlay networks    VXLAN entries -> virtual IPs -> names -> old VXLAN entries go           overlay/networks.py
    a task that goes    its host ports -> its name and virtual IPs -> its namespace             `detach`

Whatever must outlive the daemon is written to disk before the kernel is changed (records.py), so the next daemon can
finish what a killed one began. The kernel, the resolver and the IPv6 proxy go on without a daemon.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from functools import partial
from pathlib import Path

import structlog

from shoal.core.paths.backends import NEAR_MS, NodePaths, node_paths
from shoal.core.paths.overload import Overload, next_overload
from shoal.core.paths.peers import peers_to_watch
from shoal.core.paths.routes import GatewayPaths
from shoal.errors import Forbidden, Unavailable
from shoal.model.base import replace
from shoal.model.migrate import PortGates
from shoal.model.netstate import (
    DataPath,
    GatewayNetwork,
    IngressState,
    NetworkChange,
    OverlayUpdate,
    Peer,
    Sandbox,
    SandboxRequest,
)
from shoal.model.status.diagnosis import PathFacts, PortConflict
from shoal.model.status.paths import MeasuredPath, PathsRead
from shoal.network.firewall.data_path import DataPathRules, data_path_rules
from shoal.network.firewall.entry_table import EntryTable
from shoal.network.ingress.balancer import PortBalancer
from shoal.network.ingress.gates import render_hold, without_ports
from shoal.network.ingress.mesh import IngressMesh
from shoal.network.ingress.mesh_state import active_peers, desired_mesh
from shoal.network.ingress.port_state import PortState, desired_ports
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import nft, rtnetlink
from shoal.network.kernel.ruleset_events import RulesetEvents
from shoal.network.kernel.sock_diag import SOCK_DIAG
from shoal.network.names.name_server import NameServer, NullNameServer
from shoal.network.overlay.networks import OverlayNetworks
from shoal.network.overlay_state import own_address
from shoal.network.paths.open_tunnels import OpenTunnels
from shoal.network.paths.tunnels import KernelTunnel
from shoal.network.peer_checks import mesh_peers, wireguard_peers, wireguard_port_refusal
from shoal.network.port_conflicts import PortConflicts, claims_of
from shoal.network.proxy.supervisor import ProxySupervisor, addressed_ports, proxied_ports
from shoal.network.records import DataPathRecord, NetworkRecords
from shoal.network.routes.place import is_gateway_running
from shoal.network.settings import NetworkSettings, kernel_names_of
from shoal.network.task_namespaces import TaskNamespaces

_log = structlog.get_logger(__name__)


class KernelState:
    """Only the worker thread of `NodeNetwork` calls the methods. The arguments are those of that class.

    Other threads may read `ingress_state`, `gates`, `paths`, `attached` and `has_overlays`, which are replaced but not
    changed, and ask `ingress`, `overlays` and `tasks` for names, addresses and versions.
    """

    def __init__(
        self,
        exec_root: Path,
        daemon_id: str,
        settings: NetworkSettings,
        names: NameServer | None,
        key_file: Path | None,
    ) -> None:
        netns_directory = exec_root / "netns"
        self._exec_root = exec_root
        self._settings = settings
        self._records = NetworkRecords(exec_root / "network")
        self.ingress = IngressSandbox(netns_directory, kernel_names_of(daemon_id), settings, self._records)
        key_file = key_file or exec_root / "wireguard.key"
        names = names or NullNameServer()
        self.overlays = OverlayNetworks(netns_directory, self.ingress, self._records, names, key_file)
        self.tasks = TaskNamespaces(netns_directory, self.ingress, self._records, self.overlays.sandboxes)
        self._balancer = PortBalancer(self.ingress)
        self._mesh = IngressMesh(self.ingress)
        self.proxy = ProxySupervisor(exec_root)
        self._conflicts = PortConflicts(self.proxy.sockets)
        self._entry_table = EntryTable(self.ingress)
        self.events: RulesetEvents | None = None
        self.ingress_state = IngressState()
        self._data_path = DataPath()
        self.attached: dict[str, SandboxRequest] = {}
        self.gates = PortGates()
        self.has_overlays = False
        self.paths: tuple[MeasuredPath, ...] = ()
        self._overload = Overload()
        self._tunnels = OpenTunnels(self.ingress)

    def set_egress(self, options: GatewayNetwork) -> None:
        """Change the subnet through which containers reach the outside."""
        if options == self.ingress.gateway_options:
            return
        if any(record.address for record in self.tasks.tasks.values()):
            raise Forbidden(
                "docker_gwbridge has active endpoints: stop this node's containers that can reach the outside "
                "(including those on bridge), and leave the swarm"
            )
        self.ingress.change_gateway(options)
        self._balancer.load(self._desired_ports())

    def set_node_number(self, number: int) -> None:
        """Set this node's number in the swarm."""
        self._settings = replace(self._settings, node_number=number)
        self.overlays.set_node_number(number)
        self.set_data_path(self._data_path)

    def set_data_path(self, data_path: DataPath) -> None:
        """Connect the routing mesh to these nodes."""
        record = DataPathRecord(node_number=self._settings.node_number, data_path=data_path)
        self._records.write_data_path(record)
        self._data_path = data_path
        self._entry_table.set_data_path(self._data_path_rules())
        self._update_ingress()

    def _data_path_rules(self) -> DataPathRules:
        vnis = (overlay.vni for overlay in self.overlays.swarm_networks())
        return data_path_rules(self._data_path, self._settings.node_number, vnis)

    def _update_ingress(self) -> int:
        """Update the mesh and published ports in the order that loses no packets; return the number of operations."""
        self._extend_mesh()
        count = self._update_ports()
        self._mesh.remove_old()
        if not self.ingress_state.encrypted:
            self.overlays.remove_unused_wireguard()
        return count

    def _announce_encrypted_mesh(self) -> None:
        """Tell the overlay networks whether the routing mesh needs WireGuard, which they manage."""
        number, state = self._settings.node_number, self.ingress_state
        others = {peer.node_number for peer in self._data_path.peers} - {number}
        if state.encrypted:
            self.overlays.set_encrypted_mesh(self._data_path.mesh_vni, active_peers(state, number, others))
        else:
            self.overlays.set_encrypted_mesh(0)

    def _extend_mesh(self) -> None:
        """Add new nodes and routes to the mesh. One that should be encrypted but cannot be is taken down."""
        self._announce_encrypted_mesh()
        wanted = desired_mesh(self.ingress_state, self._data_path, self._settings.node_number)
        if self.ingress_state.encrypted and wanted.link is not None:
            try:
                wanted = self.overlays.encrypt_mesh(wanted, self._data_path, self.ingress.settings.task_mtu_bytes)
            except (OSError, Unavailable) as error:
                self._mesh.disable(error)
                return
        self._mesh.add_new(wanted)

    def _update_ports(self, without: str = "") -> int:
        """Bring published ports up to date. `without`: a task whose host ports go."""
        state = self._desired_ports(without)
        count = self._balancer.change(state)
        self._update_proxy(state, without)
        return count

    def _update_proxy(self, state: PortState, without: str = "") -> None:
        self._entry_table.set_direct_access(self.tasks.direct_access(without))
        if self._settings.answers_ipv6:
            state = without_ports(state, self.gates.shared)
            forwards = proxied_ports(state, self.ingress.addresses.sandbox_link_address)
            self._entry_table.set_ports({(protocol, number) for protocol, number, _, _ in forwards})
            self.proxy.set_forwards(forwards, addressed_ports(state))

    def _desired_ports(self, without: str = "") -> PortState:
        tasks = [
            (record.request, record.address)
            for task_id, record in self.tasks.tasks.items()
            if task_id != without and record.address
        ]
        state = desired_ports(
            self.ingress_state,
            tasks,
            self._settings.node_number,
            self._mesh.reachable,
            self.tasks.exits(without),
            self._settings.connects_neighbours,
            self.ingress.addresses.sandbox_link_address,
            self._node_paths(),
        )
        return without_ports(state, (*self.gates.withheld, *self.gates.held))

    def start(self) -> None:
        """Create everything, or adopt what an earlier daemon left."""
        self._records.prepare()
        self.ingress.start()
        # before rules are loaded, so that no later change of them goes unnoticed
        self.events = RulesetEvents(self.ingress.names.table)
        known = self._records.read_data_path()
        self._data_path = known.data_path
        if not self._settings.node_number:
            self._settings = replace(self._settings, node_number=known.node_number)
        # the administrator's rules come first: nothing may pass without them
        self._entry_table.load(self._data_path_rules(), is_gateway_running(self._exec_root))
        self.tasks.adopt()
        self.ingress_state, self.gates = self._records.read_ingress(), self._records.read_gates()
        self.paths = self._records.read_paths().paths
        self._update_virtual_ips()
        self._announce_encrypted_mesh()
        self.overlays.start(self.tasks.networks(), self._settings.node_number)
        self._entry_table.set_data_path(self._data_path_rules())
        self.tasks.resume_changes()
        for record in self.tasks.tasks.values():
            self._connect(record.request)
        self.overlays.remove_unused(self.tasks.networks())
        self._extend_mesh()
        state = self._desired_ports()
        self._balancer.load(state)
        self._mesh.remove_old()
        self._update_proxy(state)
        self._publish(self.tasks.networks())
        _log.info("the node's network is up", tasks=len(self.attached), ingress_version=self.ingress_state.version)

    def attach(self, request: SandboxRequest) -> Sandbox:
        """Create a task's namespace, or change it."""
        before = self.tasks.tasks.get(request.task_id)
        try:
            self.overlays.prepare(request)
            sandbox = self.tasks.attach(request)
            if before is None or before.request != request or request.task_id not in self.overlays.clients:
                self._connect(request)
            # the managers decide what the mesh balances to, but host ports follow from this node's tasks
            had_ports = before is not None and before.request.needs_port_rules
            if request.needs_port_rules or had_ports or self._balancer.needs_reload:
                self._update_ports()
        except OSError as error:
            raise Unavailable(f"could not set up the network of task {request.task_id}: {error}") from error
        finally:
            self._settle()
        return replace(sandbox, networks=self.overlays.joined(request))

    def _connect(self, request: SandboxRequest) -> None:
        """Give a task that has its links the names and virtual IPs of its overlay networks."""
        if request.host_network:
            return
        is_client = request.task_id in self.overlays.clients
        if request.overlays or is_client:
            rules = None if is_client else self.tasks.open_rules(request.task_id)
            open_diagnostics = partial(self.tasks.open_socket, request.task_id, SOCK_DIAG)
            self.overlays.connect(request, self.tasks.path_of(request.task_id), rules, open_diagnostics)

    def detach(self, task_id: str) -> None:
        """Remove a task's namespace and host ports."""
        record = self.tasks.tasks.get(task_id)
        if record is None:
            return
        if record.request.needs_port_rules or self._balancer.needs_reload:
            self._update_ports(without=task_id)
        self.overlays.disconnect(task_id)
        self.tasks.detach(task_id)
        self._settle()

    def change(self, update: NetworkChange) -> None:
        """Apply a change from a manager."""
        if update.complete:
            # Versions may begin lower again: after a backup was restored, or in another swarm.
            self.overlays.lower_version(update.version)
            version = min(self.ingress_state.version, update.version)
            self.ingress_state = replace(self.ingress_state, version=version)
        if update.version >= self.overlays.version:
            if update.data_path is not None:
                self.set_data_path(update.data_path)
            if update.ingress is not None:
                self.set_ingress(update.ingress)
        try:
            self.overlays.change(update)
        finally:
            if any(each.overlay.vni < self._data_path.mesh_vni for each in update.overlays):
                self._entry_table.set_data_path(self._data_path_rules())

    def set_ingress(self, state: IngressState) -> None:
        """Balance published ports to these backends."""
        if state.version < self.ingress_state.version:
            _log.info("ignored an older mesh", version=state.version, current=self.ingress_state.version)
            return
        if state == self.ingress_state:
            return
        self._records.write_ingress(state)
        before, self.ingress_state = self.ingress_state, state
        try:
            count = self._update_ingress()
        except BaseException:
            # so that the same state does not count as applied when it comes again
            self.ingress_state = before
            raise
        if state.cut_off_tasks != before.cut_off_tasks:
            self._update_virtual_ips()
        if gone := before.open_addresses - state.open_addresses:
            self._balancer.reset_connections(gone)
        _log.debug("updated published ports", version=state.version, changes=count)

    def set_paths(self, paths: tuple[MeasuredPath, ...]) -> None:
        """Choose the backends of published ports and virtual IPs by these paths. No connection is reset."""
        self._records.write_paths(PathsRead(paths=paths))
        self.paths = paths
        self._update_ports()
        self._update_virtual_ips()
        broken_numbers = self._node_paths().broken_numbers
        unreachable = {task.address for task in self.ingress_state.endpoints if task.node_number in broken_numbers}
        if unreachable:
            self._balancer.forget_attempts(unreachable)

    def _node_paths(self, *, is_encrypted: bool = False) -> NodePaths:
        paths = node_paths(self.paths, self.ingress_state.cut_off_tasks, is_encrypted=is_encrypted)
        return replace(paths, overloaded_task_ids=frozenset(self._overload.until_seconds))

    def watch_overload(self) -> bool:
        """Let far tasks help this node's own if these leave connections waiting. Return whether that has changed."""
        has_far_nodes = any((path.round_trip_ms or 0.0) > NEAR_MS for path in self.paths)
        task_ids = self.tasks.tasks if has_far_nodes else ()
        queuing_ids = frozenset(filter(self.tasks.leaves_connections_waiting, task_ids))
        before, self._overload = self._overload, next_overload(self._overload, queuing_ids, time.monotonic())
        if before.until_seconds.keys() == self._overload.until_seconds.keys():
            return False
        self._update_ports()
        self._update_virtual_ips()
        return True

    def _update_virtual_ips(self) -> None:
        self.overlays.set_paths(self._node_paths(), self._node_paths(is_encrypted=True))

    def gateway_paths(self) -> GatewayPaths:
        """Return what routes choose their tasks by. Any thread may ask."""
        endpoints = {endpoint.address: endpoint for endpoint in self.ingress_state.endpoints}
        return GatewayPaths(own_number=self._settings.node_number, paths=self._node_paths(), endpoints=endpoints)

    def _watched_peers(self) -> tuple[Peer, ...]:
        own_number = self._settings.node_number
        others = {peer.node_number: peer for peer in self._data_path.peers if peer.node_number != own_number}
        in_use = {endpoint.node_number for endpoint in self.ingress_state.endpoints}
        for is_encrypted in (False, True):
            in_use |= self.overlays.nodes_with_started_tasks(is_encrypted=is_encrypted)
        return tuple(others[number] for number in peers_to_watch(own_number, others, in_use))

    def tunnels(self) -> list[KernelTunnel]:
        """Return the tunnels whose paths should be watched. Those of the last call may be closed."""
        peers, in_mesh = self._watched_peers(), self._mesh.reachable
        encrypted = self.overlays.nodes_with_started_tasks(is_encrypted=True)
        mesh_hosts = {peer.node_number: peer.address for peer in peers if peer.node_number in in_mesh}
        encrypted_hosts = {peer.node_number: peer.address for peer in peers if peer.node_number in encrypted}
        return self._tunnels.update(mesh_hosts, encrypted_hosts, is_mesh_encrypted=self.ingress_state.encrypted)

    def set_gates(self, gates: PortGates) -> None:
        """Set the gates of these ports, and open all others. A hold covers the moment in which a port changes hands."""
        hold = render_hold(f"{self.ingress.names.table}_held", gates)
        self._records.write_gates(gates)
        self.gates, is_holding = gates, bool(gates.held or gates.shared)
        if is_holding:
            nft.load(self._settings.nft_command, hold)
        self._update_ports()
        # the program that had a port may have given it up since the proxy last tried
        self.proxy.ensure(notify=True)
        if not is_holding:
            nft.load(self._settings.nft_command, hold)

    def _open_gates(self) -> None:
        if self.gates != PortGates():
            self.set_gates(PortGates())

    def forget_swarm(self, kept: Collection[str]) -> None:
        """Remove everything of the swarm, except the tasks in `kept`."""
        for task_id in list(self.tasks.tasks):
            if task_id not in kept:
                self.overlays.disconnect(task_id)
                self.tasks.detach(task_id)
        self.change(NetworkChange(version=0, ingress=IngressState(), data_path=DataPath(), complete=True))
        self._open_gates()
        self.set_node_number(0)
        self._settle()

    def _settle(self) -> None:
        """Remove the networks that no task uses any more, and note what is attached now."""
        networks = self.tasks.networks()
        self.overlays.remove_unused(networks)
        self._publish(networks)

    def _publish(self, networks: frozenset[str]) -> None:
        self.attached = {id_: self.tasks.tasks[id_].request for id_ in sorted(self.tasks.tasks)}
        self.has_overlays = bool(networks)

    def remove(self) -> None:
        """Delete everything."""
        try:
            for task_id in list(self.tasks.tasks):
                self.overlays.disconnect(task_id)
                self.tasks.detach(task_id)
            self._open_gates()
            self.overlays.close(remove=True)
            self.overlays.wireguard.delete_key()
            self.proxy.stop()
            self._balancer.remove()
            self._entry_table.remove()
            self._mesh.delete()
            self.ingress.remove()
            self._records.forget_all()
            self.ingress_state, self._data_path = IngressState(), DataPath()
            self._publish(frozenset())
        finally:
            self.close()

    def close(self) -> None:
        """Close descriptors; the kernel keeps forwarding."""
        events, self.events = self.events, None
        if events is not None:
            events.close()
        self._tunnels.close()
        self.overlays.close(remove=False)
        self.tasks.close()
        self.ingress.close()

    def repair_rules(self) -> None:
        """Restore this node's tables on the host if another program has changed them."""
        try:
            # in the same order as at the start
            self._entry_table.repair()
            self._balancer.repair()
            self._mesh.repair()
        except (OSError, Unavailable) as error:
            _log.error("could not restore the node's rules on the host: trying again", reason=str(error))

    def set_local_networks(self, updates: tuple[OverlayUpdate, ...]) -> None:
        """Set the networks that only this node has."""
        self.overlays.set_local_networks(updates)
        self._settle()
        if self.tasks.follow_exits():
            self._update_ports()
        self._entry_table.set_direct_access(self.tasks.direct_access())

    def routed_subnets(self) -> tuple[str, ...]:
        """Return the IPv4 subnets that the host has routes to, without those of networks that only this node has."""
        routed = rtnetlink.routed_networks(self.ingress.host_links, frozenset(self.ingress.network_links()))
        return (*map(str, routed), self.ingress.link_network, self.ingress.gateway_network)

    def unmeasured_paths(self) -> PathFacts:
        """Return what is known about the watched paths without a probe."""
        peers, wireguard, port = self._watched_peers(), self.overlays.wireguard, self._settings.wireguard_port
        return PathFacts(
            port=self._data_path.port,
            peers=mesh_peers(self.ingress, self._mesh, peers),
            secret_port=port,
            secret_refusal=wireguard_port_refusal(wireguard, port),
            secret_peers=wireguard_peers(wireguard, peers, self.overlays.encrypted_peers()),
        )

    def own_address(self) -> str:
        """Return the address to which other nodes send containers' packets. Any thread may ask."""
        return own_address(self._data_path, self._settings.node_number) or ""

    def is_published(self, protocol: str, port: int) -> bool:
        """Whether the kernel sends a port's packets to containers. Any thread may ask."""
        return any((each.protocol, each.port) == (protocol, port) for each in claims_of(self._balancer.state))

    def set_gateway_open(self, is_open: bool) -> None:
        """Lead ports 80 and 443 to the gateway, past the administrator's rules for containers, or stop that."""
        self._entry_table.load(is_gateway_open=is_open)

    def port_conflicts(self) -> tuple[PortConflict, ...]:
        """Return the published ports on which other programs of this host listen."""
        return self._conflicts.find(self._balancer.state)

    def watch_port_conflicts(self) -> tuple[PortConflict, ...]:
        """Log new conflicts, and return all that are known."""
        return self._conflicts.watch(self._balancer.state)
