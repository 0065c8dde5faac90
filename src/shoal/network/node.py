"""The network of one node: what the agent and the daemon call.

All work on the kernel, and all state, belong to one worker thread, which makes one change after another. Calls are
coroutines that wait for it; one that is cancelled is still carried out to its end.

No packet is lost while tasks come and go, because every change follows one rule: the path to a task exists before
anything leads there, and goes after nothing does any more.

    published ports     routes to new tasks -> balancing changes -> routes to old tasks go      `_update_ingress`
    overlay networks    VXLAN entries -> virtual IPs -> names -> old VXLAN entries go           overlay/networks.py
    a task that goes    its host ports -> its name and virtual IPs -> its namespace             `_detach`

Whatever must outlive the daemon is written to disk before the kernel is changed (records.py), so the next daemon can
finish what a killed one began. The kernel, the resolver and the IPv6 proxy go on without a daemon.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import structlog

from shoal.core.overlay import changed_data_path
from shoal.errors import Forbidden, InvalidArgument, Unavailable
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.diagnosis import PathFacts, PortConflict
from shoal.model.netstate import (
    Connection,
    DataPath,
    GatewayNetwork,
    IngressState,
    JoinedNetwork,
    NetworkChange,
    Overlay,
    OverlayUpdate,
    Sandbox,
    SandboxRequest,
)
from shoal.network.firewall.entry_table import EntryTable
from shoal.network.firewall.host_firewall import HostFirewall, has_legacy_rules
from shoal.network.firewall.watcher import RulesetWatcher
from shoal.network.ingress.balancer import PortBalancer
from shoal.network.ingress.mesh import IngressMesh
from shoal.network.ingress.mesh_state import DEFAULT_PORT, active_peers, desired_mesh
from shoal.network.ingress.port_state import PortState, desired_ports
from shoal.network.ingress.sandbox import IngressSandbox, check_requirements
from shoal.network.kernel import rtnetlink
from shoal.network.kernel.ruleset_events import RulesetEvents
from shoal.network.names.name_server import NameServer, NullNameServer
from shoal.network.overlay.networks import OverlayNetworks
from shoal.network.peer_checks import MeshCheck, WireGuardCheck, run_checks
from shoal.network.port_conflicts import PortConflicts
from shoal.network.proxy.supervisor import ProxySupervisor, addressed_ports, proxied_ports
from shoal.network.records import DataPathRecord, NetworkRecords
from shoal.network.settings import NetworkSettings, kernel_names_of
from shoal.network.task_namespaces import TaskNamespaces

_log = structlog.get_logger(__name__)

Result = TypeVar("Result")

WATCH_SECONDS = 5.0


class NodeNetwork:
    """Namespaces for tasks, their overlay networks and published ports, on the node where the daemon runs.

    "Host" is the network namespace of the thread that calls `start_up`. The files that namespaces are bound to belong
    to the daemon's mount namespace: if that is a private one, as with `ip netns exec`, they end with the daemon.
    """

    def __init__(
        self,
        exec_root: Path,
        daemon_id: str,
        settings: NetworkSettings,
        names: NameServer | None = None,
        key_file: Path | None = None,
    ) -> None:
        """Change nothing yet.

        Args:
            exec_root: EXEC; this class owns `netns/` and `network/` in it.
            daemon_id: becomes part of all names in the kernel.
            settings: subnets, ports and programs.
            names: the resolver; called in the worker thread only.
            key_file: for this node's WireGuard key; None for one in EXEC.
        """
        netns_directory = exec_root / "netns"
        self._settings = settings
        self._records = NetworkRecords(exec_root / "network")
        self._ingress = IngressSandbox(netns_directory, kernel_names_of(daemon_id), settings, self._records)
        key_file = key_file or exec_root / "wireguard.key"
        names = names or NullNameServer()
        self._overlays = OverlayNetworks(netns_directory, self._ingress, self._records, names, key_file)
        self._tasks = TaskNamespaces(netns_directory, self._ingress, self._records, self._overlays.sandboxes)
        self._balancer = PortBalancer(self._ingress)
        self._mesh = IngressMesh(self._ingress)
        self._proxy = ProxySupervisor(exec_root)
        self._conflicts = PortConflicts(self._proxy.sockets)
        self._entry_table = EntryTable(self._ingress)
        self._firewall = HostFirewall(self._ingress.names, settings)
        self._events: RulesetEvents | None = None
        self._watchers: tuple[asyncio.Task[None], ...] = ()
        self._ingress_state = IngressState()
        self._data_path = DataPath()
        # copies that may be read outside the worker thread
        self._attached: tuple[str, ...] = ()
        self._has_overlays = False
        self._worker: ThreadPoolExecutor | None = None
        # set, and replaced by a new one, after each change
        self._change_applied = asyncio.Event()

    @property
    def ingress_version(self) -> int:
        """The version of the routing mesh that the kernel has, 0 on a new node."""
        return self._ingress_state.version

    @property
    def version(self) -> int:
        """The version of the last change that was applied whole, 0 on a new node."""
        return self._overlays.version

    @property
    def wireguard_key(self) -> str:
        """The public key that other nodes need for encrypted networks, empty if this node cannot encrypt."""
        return self._overlays.wireguard.public_key

    @property
    def has_overlays(self) -> bool:
        """Whether a task here is on an overlay network."""
        return self._has_overlays

    def sandboxes(self) -> tuple[str, ...]:
        """Return the ids of the attached tasks."""
        return self._attached

    def namespace_of(self, task_id: str) -> Path:
        """Return the file by which others find a task's namespace, once it is attached."""
        return self._tasks.path_of(task_id)

    def published_ports(self) -> frozenset[tuple[str, int]]:
        """Return the ports (protocol, number) of the routing mesh, on which every node answers."""
        return frozenset((port.protocol, port.published_port) for port in self._ingress_state.all_ports)

    async def start_up(self) -> None:
        """Create the ingress sandbox and its rules, or adopt them, together with the namespaces of tasks.

        May be called again after a failure, and after a daemon was killed.

        Raises:
            Unavailable: no root, no nft, no free subnet, or a missing kernel feature; the message says what to do.
        """
        check_requirements(self._settings)
        if self._worker is None:
            self._worker = ThreadPoolExecutor(max_workers=1, thread_name_prefix="network")
            try:
                await self._run(self._start)
            except BaseException:
                await self._stop(self._close)
                raise
            await self._firewall.update_promptly()
            self._watchers = tuple(
                asyncio.create_task(supervise(name, run), name=name)
                for name, run in (("network-watch", self._watch), ("rules-watch", self._watch_ruleset))
            )

    async def close(self, remove: bool) -> None:
        """Stop. `remove`: delete everything; otherwise the kernel keeps forwarding."""
        if self._worker is None:
            if not remove:
                return
            await self.start_up()
        if remove:
            await asyncio.to_thread(self._firewall.close)
        await self._stop(self._remove if remove else self._close)

    async def forget_swarm(self, kept: Collection[str]) -> None:
        """Remove everything of the swarm. The tasks in `kept`, which are on none of its networks, stay."""
        await self._run(lambda: self._forget_swarm(kept))

    async def attach(self, request: SandboxRequest) -> Sandbox:
        """Create a task's namespace with links, addresses, routes and host ports, or change an existing one.

        The path in the result is empty for a task on the host's network.

        Raises:
            Unavailable: not started, an unknown network, no free address, or the kernel refuses.
            InvalidArgument: the task id cannot be a file name.
        """
        if not request.task_id or "/" in request.task_id or request.task_id.startswith("."):
            raise InvalidArgument(f'invalid task id "{request.task_id}": it must be usable as a file name')
        sandbox = await self._run(lambda: self._attach(request))
        await self._proxy.wait_until_listening(request.host_ports)
        return sandbox

    async def detach(self, task_id: str) -> None:
        """Remove a task's namespace and host ports. Does nothing if the task is not attached."""
        await self._run(lambda: self._detach(task_id))

    async def entrust(self, task_id: str, pid: int) -> None:
        """Let a task's running container keep its namespace, which then needs no mount on the host."""
        await self._run(lambda: self._tasks.entrust(task_id, pid))

    async def connections(self, task_id: str) -> tuple[Connection, ...]:
        """Return the connections that clients have to a task's container, none if the task is not attached."""
        return await self._run(lambda: self._tasks.connections(task_id))

    async def change(self, update: NetworkChange) -> None:
        """Apply a change from a manager; one older than the current state is ignored.

        Flows over UDP leave a backend that no longer serves; all flows to a task that is gone end.

        Raises:
            Unavailable: not started, or a part failed: the same change may be sent again.
        """
        await self._run(lambda: self._change(update))
        self._change_applied.set()
        self._change_applied = asyncio.Event()

    async def set_local_networks(self, updates: tuple[OverlayUpdate, ...]) -> None:
        """Set the networks that only this node has (VXLAN id 0); others of that kind go. Raises as `change`."""

        def apply() -> None:
            self._overlays.set_local_networks(updates)
            self._settle()
            if self._tasks.follow_exits():
                self._update_ports()
            self._entry_table.set_direct_access(self._tasks.direct_access())

        await self._run(apply)
        if any(update.overlay.host_link for update in updates):
            await self._firewall.include_named_links()

    async def routed_subnets(self) -> tuple[str, ...]:
        """Return the IPv4 subnets that the host has routes to, without those of networks that only this node has."""

        def read() -> tuple[str, ...]:
            routed = rtnetlink.routed_networks(self._ingress.host_links, frozenset(self._ingress.network_links()))
            return (*map(str, routed), self._ingress.link_network, self._ingress.gateway_network)

        return await self._run(read)

    def egress(self) -> tuple[str, str]:
        """Return the subnet through which containers reach the outside, and its gateway."""
        return self._ingress.gateway_network, self._ingress.addresses.gateway_address

    def host_address(self) -> str:
        """Return the address under which containers reach this node itself."""
        return self._ingress.addresses.gateway_address

    async def set_egress(self, options: GatewayNetwork) -> None:
        """Change the subnet through which containers reach the outside.

        Raises:
            Forbidden: containers are using the current one.
            InvalidArgument: a route of the host overlaps the new one.
        """
        await self._run(lambda: self._set_egress(options))

    async def host_link(self, name: str) -> rtnetlink.HostLink | None:
        """Return a link of the host, None if there is none with this name."""
        return await self._run(lambda: rtnetlink.describe_link(self._ingress.host_links, name))

    async def has_parent(self, name: str) -> bool:
        """Tell whether the host has this link for containers. A missing VLAN is created. Raises Unavailable."""
        return await self._run(lambda: self._overlays.has_parent(name))

    def find_network(self, reference: str) -> JoinedNetwork | None:
        """Return the id and name of a network that a change has named; None if there is none or not only one."""
        return self._overlays.find(reference)

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the swarm's networks that are set up on this node."""
        return self._overlays.swarm_networks()

    async def wait_for_network(self, network_id: str) -> None:
        """Wait until a change has brought an overlay network."""
        while not self._overlays.is_known(network_id):
            await self._change_applied.wait()

    async def set_ingress(self, state: IngressState) -> None:
        """Balance published ports to these backends; each port changes atomically. An older version is ignored.

        TCP connections to a removed backend may end in their own time; UDP flows move to another one.
        """
        await self._run(lambda: self._set_ingress(state))

    async def set_node_number(self, number: int) -> None:
        """Set this node's number in the swarm (0: none), which tells its own tasks from others'."""
        await self._run(lambda: self._set_node_number(number))

    async def set_data_path(self, data_path: DataPath) -> None:
        """Connect the routing mesh to these nodes, so that published ports lead to tasks on all of them.

        If that fails, the reason is logged and published ports lead to this node's own tasks.
        """
        await self._run(lambda: self._set_data_path(data_path))

    async def probe_peers(self) -> PathFacts:
        """Return whether the other nodes can be reached, and how well. Takes up to 2 s."""

        def prepare() -> tuple[MeshCheck, WireGuardCheck]:
            overlays, data_path = self._overlays, self._data_path
            mesh = MeshCheck(self._ingress, self._mesh, data_path, self._settings.node_number)
            return mesh, WireGuardCheck(self._ingress, overlays.wireguard, data_path, overlays.encrypted_peers())

        mesh, wireguard = await self._run(prepare)
        return await run_checks(mesh, wireguard, self._data_path.port, self._settings.wireguard_port)

    async def port_conflicts(self) -> tuple[PortConflict, ...]:
        """Return the published ports on which other programs of this host listen."""
        return await self._run(lambda: self._conflicts.find(self._balancer.state))

    # everything from here to `_repair_rules` runs in the worker thread

    def _set_egress(self, options: GatewayNetwork) -> None:
        if options == self._ingress.gateway_options:
            return
        if any(record.address for record in self._tasks.tasks.values()):
            raise Forbidden(
                "docker_gwbridge has active endpoints: stop this node's containers that can reach the outside "
                "(including those on bridge), and leave the swarm"
            )
        self._ingress.change_gateway(options)
        self._balancer.load(self._desired_ports())

    def _set_node_number(self, number: int) -> None:
        self._settings = replace(self._settings, node_number=number)
        self._overlays.set_node_number(number)
        self._set_data_path(self._data_path)

    def _set_data_path(self, data_path: DataPath) -> None:
        record = DataPathRecord(node_number=self._settings.node_number, data_path=data_path)
        self._records.write_data_path(record)
        self._data_path = data_path
        self._entry_table.set_data_path_port(self._data_path_port())
        self._update_ingress()

    def _data_path_port(self) -> int:
        is_in_swarm = self._settings.node_number or self._data_path.peers
        return (self._data_path.port or DEFAULT_PORT) if is_in_swarm else 0

    def _update_ingress(self) -> int:
        """Update the mesh and published ports in the order that loses no packets; return the number of operations."""
        self._extend_mesh()
        count = self._update_ports()
        self._mesh.remove_old()
        if not self._ingress_state.encrypted:
            self._overlays.remove_unused_wireguard()
        return count

    def _announce_encrypted_mesh(self) -> None:
        """Tell the overlay networks whether the routing mesh needs WireGuard, which they manage."""
        number, state = self._settings.node_number, self._ingress_state
        others = {peer.node_number for peer in self._data_path.peers} - {number}
        if state.encrypted:
            self._overlays.set_encrypted_mesh(self._settings.mesh_vni, active_peers(state, number, others))
        else:
            self._overlays.set_encrypted_mesh(0)

    def _extend_mesh(self) -> None:
        """Add new nodes and routes to the mesh. One that should be encrypted but cannot be is taken down."""
        self._announce_encrypted_mesh()
        wanted = desired_mesh(self._ingress_state, self._data_path, self._settings.node_number)
        if self._ingress_state.encrypted and wanted.link is not None:
            try:
                wanted = self._overlays.encrypt_mesh(wanted, self._data_path, self._ingress.settings.task_mtu_bytes)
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
        self._entry_table.set_direct_access(self._tasks.direct_access(without))
        if self._settings.answers_ipv6:
            forwards = proxied_ports(state, self._ingress.addresses.sandbox_link_address)
            self._entry_table.set_ports({(protocol, number) for protocol, number, _, _ in forwards})
            self._proxy.set_forwards(forwards, addressed_ports(state))

    def _desired_ports(self, without: str = "") -> PortState:
        tasks = [
            (record.request, record.address)
            for task_id, record in self._tasks.tasks.items()
            if task_id != without and record.address
        ]
        return desired_ports(
            self._ingress_state,
            tasks,
            self._settings.node_number,
            self._mesh.reachable,
            self._tasks.exits(without),
            self._settings.connects_neighbours,
            self._ingress.addresses.sandbox_link_address,
        )

    def _start(self) -> None:
        self._records.prepare()
        self._ingress.start()
        # before rules are loaded, so that no later change of them goes unnoticed
        self._events = RulesetEvents(self._ingress.names.table)
        known = self._records.read_data_path()
        self._data_path = known.data_path
        if not self._settings.node_number:
            self._settings = replace(self._settings, node_number=known.node_number)
        # the administrator's rules come first: nothing may pass without them
        self._entry_table.load(self._data_path_port())
        self._tasks.adopt()
        self._ingress_state = self._records.read_ingress()
        self._announce_encrypted_mesh()
        self._overlays.start(self._tasks.networks(), self._settings.node_number)
        self._tasks.resume_changes()
        for record in self._tasks.tasks.values():
            self._connect(record.request)
        self._overlays.remove_unused(self._tasks.networks())
        self._extend_mesh()
        state = self._desired_ports()
        self._balancer.load(state)
        self._mesh.remove_old()
        self._update_proxy(state)
        self._publish(self._tasks.networks())
        _log.info("the node's network is up", tasks=len(self._attached), ingress_version=self._ingress_state.version)

    def _attach(self, request: SandboxRequest) -> Sandbox:
        before = self._tasks.tasks.get(request.task_id)
        try:
            self._overlays.prepare(request)
            sandbox = self._tasks.attach(request)
            if before is None or before.request != request or request.task_id not in self._overlays.clients:
                self._connect(request)
            # the managers decide what the mesh balances to, but host ports follow from this node's tasks
            had_ports = before is not None and before.request.needs_port_rules
            if request.needs_port_rules or had_ports or self._balancer.needs_reload:
                self._update_ports()
        except OSError as error:
            raise Unavailable(f"could not set up the network of task {request.task_id}: {error}") from error
        finally:
            self._settle()
        return replace(sandbox, networks=self._overlays.joined(request))

    def _connect(self, request: SandboxRequest) -> None:
        """Give a task that has its links the names and virtual IPs of its overlay networks."""
        if request.host_network:
            return
        is_client = request.task_id in self._overlays.clients
        if request.overlays or is_client:
            rules = None if is_client else self._tasks.open_rules(request.task_id)
            self._overlays.connect(request, self._tasks.path_of(request.task_id), rules)

    def _detach(self, task_id: str) -> None:
        record = self._tasks.tasks.get(task_id)
        if record is None:
            return
        if record.request.needs_port_rules or self._balancer.needs_reload:
            self._update_ports(without=task_id)
        self._overlays.disconnect(task_id)
        self._tasks.detach(task_id)
        self._settle()

    def _change(self, update: NetworkChange) -> None:
        if update.complete:
            # Versions may begin lower again: after a backup was restored, or in another swarm.
            self._overlays.lower_version(update.version)
            version = min(self._ingress_state.version, update.version)
            self._ingress_state = replace(self._ingress_state, version=version)
        if update.data_path_change is not None:
            update = replace(update, data_path=changed_data_path(self._data_path, update.data_path_change))
        if update.version >= self._overlays.version:
            if update.data_path is not None:
                self._set_data_path(update.data_path)
            if update.ingress is not None:
                self._set_ingress(update.ingress)
        self._overlays.change(update)

    def _set_ingress(self, state: IngressState) -> None:
        if state.version < self._ingress_state.version:
            _log.info("ignored an older mesh", version=state.version, current=self._ingress_state.version)
            return
        if state == self._ingress_state:
            return
        self._records.write_ingress(state)
        before, self._ingress_state = self._ingress_state, state
        try:
            count = self._update_ingress()
        except BaseException:
            # so that the same state does not count as applied when it comes again
            self._ingress_state = before
            raise
        _log.debug("updated published ports", version=state.version, changes=count)

    def _forget_swarm(self, kept: Collection[str]) -> None:
        for task_id in list(self._tasks.tasks):
            if task_id not in kept:
                self._overlays.disconnect(task_id)
                self._tasks.detach(task_id)
        self._change(NetworkChange(version=0, ingress=IngressState(), data_path=DataPath(), complete=True))
        self._set_node_number(0)
        self._settle()

    def _settle(self) -> None:
        """Remove the networks that no task uses any more, and note what is attached now."""
        networks = self._tasks.networks()
        self._overlays.remove_unused(networks)
        self._publish(networks)

    def _publish(self, networks: frozenset[str]) -> None:
        self._attached = tuple(sorted(self._tasks.tasks))
        self._has_overlays = bool(networks)

    def _remove(self) -> None:
        try:
            for task_id in list(self._tasks.tasks):
                self._overlays.disconnect(task_id)
                self._tasks.detach(task_id)
            self._overlays.close(remove=True)
            self._overlays.wireguard.delete_key()
            self._proxy.stop()
            self._balancer.remove()
            self._entry_table.remove()
            self._mesh.delete()
            self._ingress.remove()
            self._records.forget_all()
            self._ingress_state, self._data_path = IngressState(), DataPath()
            self._publish(frozenset())
        finally:
            self._close()

    def _close(self) -> None:
        events, self._events = self._events, None
        if events is not None:
            events.close()
        self._overlays.close(remove=False)
        self._tasks.close()
        self._ingress.close()

    def _repair_rules(self) -> None:
        """Restore this node's tables on the host if another program has changed them."""
        try:
            # in the same order as at the start
            self._entry_table.repair()
            self._balancer.repair()
            self._mesh.repair()
        except (OSError, Unavailable) as error:
            _log.error("could not restore the node's rules on the host: trying again", reason=str(error))

    async def _run(self, work: Callable[[], Result]) -> Result:
        if self._worker is None:
            raise Unavailable("the node's network is not started")
        return await asyncio.get_running_loop().run_in_executor(self._worker, work)

    async def _watch(self) -> None:
        """Restart the proxy and wireguard-go if they have ended, and check what causes no events."""
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            await self._run(self._proxy.ensure)
            await self._run(self._overlays.wireguard.ensure)
            await self._run(lambda: self._conflicts.watch(self._balancer.state))
            # the administrator may have edited the firewall file
            await self._run(self._repair_rules)
            # legacy iptables sends no events
            if has_legacy_rules(4) or has_legacy_rules(6):
                await self._firewall.update()

    async def _watch_ruleset(self) -> None:
        if self._events is not None:
            await RulesetWatcher(self._events, lambda: self._run(self._repair_rules), self._firewall.update).run()

    async def _stop(self, last: Callable[[], None]) -> None:
        if (worker := self._worker) is None:
            return
        watchers, self._watchers = self._watchers, ()
        await cancel_and_wait(*watchers)
        try:
            await self._run(last)
        finally:
            self._worker = None
            worker.shutdown(wait=False)
