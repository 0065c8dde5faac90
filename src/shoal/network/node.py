"""The network of one node: what the agent and the daemon call.

One worker thread owns the `KernelState`, and makes one change after another. Calls are coroutines that wait for it; one
that is cancelled is still carried out to its end.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import structlog

from shoal.errors import InvalidArgument, Unavailable
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.migrate import PortGates
from shoal.model.netstate import (
    Connection,
    DataPath,
    GatewayNetwork,
    IngressState,
    JoinedNetwork,
    NetworkChange,
    Overlay,
    OverlayUpdate,
    Peer,
    Sandbox,
    SandboxRequest,
)
from shoal.model.page_checks import TaskRequest
from shoal.model.routes import HTTP_PORT, HTTPS_PORT, SiteAnswer
from shoal.model.status.diagnosis import PathFacts, PortConflict, SwarmFacts
from shoal.model.status.paths import MeasuredPath
from shoal.network.firewall.host_firewall import HostFirewall, has_legacy_rules
from shoal.network.firewall.watcher import RulesetWatcher
from shoal.network.ingress.gates import lacks_backends
from shoal.network.ingress.sandbox import check_requirements
from shoal.network.kernel import rtnetlink
from shoal.network.kernel.path_mtu import KernelMtus
from shoal.network.kernel_state import KernelState
from shoal.network.names.name_server import NameServer
from shoal.network.paths.watch import PathWatch
from shoal.network.peer_checks import with_measurements
from shoal.network.routes_on_demand import GatewayOnDemand
from shoal.network.settings import NetworkSettings

_log = structlog.get_logger(__name__)

Result = TypeVar("Result")

BACKENDS_SECONDS = 5.0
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
        access_log: Path | None = None,
    ) -> None:
        """Change nothing yet.

        Args:
            exec_root: EXEC; this class owns `netns/` and `network/` in it.
            daemon_id: becomes part of all names in the kernel.
            settings: subnets, ports and programs.
            names: the resolver; called in the worker thread only.
            key_file: for this node's WireGuard key; None for one in EXEC.
            access_log: for requests to routes; None for one in EXEC.
        """
        self._settings = settings
        self._state = KernelState(exec_root, daemon_id, settings, names, key_file)
        self._firewall = HostFirewall(self._state.ingress.names, settings)
        access_log = access_log or exec_root / "gateway" / "access.log"
        self.gateway = GatewayOnDemand(exec_root, access_log, daemon_id, self._state, self._open_for_gateway)
        self.path_watch = PathWatch(lambda: self._run(self._state.tunnels), self._set_paths, KernelMtus())
        self._watchers: tuple[asyncio.Task[None], ...] = ()
        self._worker: ThreadPoolExecutor | None = None
        # set, and replaced by a new one, after each change
        self._change_applied = asyncio.Event()

    @property
    def ingress_version(self) -> int:
        """The version of the routing mesh that the kernel has, 0 on a new node."""
        return self._state.ingress_state.version

    @property
    def version(self) -> int:
        """The version of the last change that was applied whole, 0 on a new node."""
        return self._state.overlays.version

    @property
    def wireguard_key(self) -> str:
        """The public key that other nodes need for encrypted networks, empty if this node cannot encrypt."""
        return self._state.overlays.wireguard.public_key

    @property
    def has_overlays(self) -> bool:
        """Whether a task here is on an overlay network."""
        return self._state.has_overlays

    def sandboxes(self) -> tuple[str, ...]:
        """Return the ids of the attached tasks."""
        return tuple(self._state.attached)

    def standalone_sandboxes(self) -> tuple[str, ...]:
        """Return the ids of the attached standalone containers."""
        return tuple(id_ for id_, request in self._state.attached.items() if request.is_standalone)

    def namespace_of(self, task_id: str) -> Path:
        """Return the file by which others find a task's namespace, once it is attached."""
        return self._state.tasks.path_of(task_id)

    def published_ports(self) -> frozenset[tuple[str, int]]:
        """Return the ports (protocol, number) of the routing mesh and of routes, on which every node answers."""
        of_routes = (("tcp", HTTP_PORT), ("tcp", HTTPS_PORT)) if self.gateway.is_open else ()
        return frozenset(
            (*((port.protocol, port.published_port) for port in self._state.ingress_state.all_ports), *of_routes)
        )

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
                await self._run(self._state.start)
            except BaseException:
                await self._stop(self._state.close)
                raise
            await self._firewall.update_promptly()
            await self.gateway.adopt()
            self.path_watch.adopt(self._state.paths)
            runs = {
                "paths-watch": self.path_watch.run,
                "mtus-watch": self.path_watch.renew_mtus,
                "network-watch": self._watch,
                "rules-watch": self._watch_ruleset,
                "handshakes-watch": self._watch_handshakes,
            }
            self._watchers = tuple(asyncio.create_task(supervise(name, run), name=name) for name, run in runs.items())

    async def close(self, remove: bool) -> None:
        """Stop. `remove`: delete everything; otherwise the kernel keeps forwarding."""
        if self._worker is None:
            if not remove:
                return
            await self.start_up()
        await self.gateway.close(remove)
        if remove:
            await asyncio.to_thread(self._firewall.close)
        await self._stop(self._state.remove if remove else self._state.close)

    async def forget_swarm(self, kept: Collection[str]) -> None:
        """Remove everything of the swarm. The tasks in `kept`, which are on none of its networks, stay."""
        await self.gateway.close(remove=True)
        await self._run(lambda: self._state.forget_swarm(kept))
        self.path_watch.note_change()

    async def attach(self, request: SandboxRequest) -> Sandbox:
        """Create a task's namespace with links, addresses, routes and host ports, or change an existing one.

        The path in the result is empty for a task on the host's network.

        Raises:
            Unavailable: not started, an unknown network, no free address, or the kernel refuses.
            InvalidArgument: the task id cannot be a file name.
        """
        if not request.task_id or "/" in request.task_id or request.task_id.startswith("."):
            raise InvalidArgument(f'invalid task id "{request.task_id}": it must be usable as a file name')
        sandbox = await self._run(lambda: self._state.attach(request))
        if request.overlays:
            self.path_watch.note_change()
        await self._state.proxy.wait_until_listening(request.host_ports)
        return sandbox

    async def detach(self, task_id: str) -> None:
        """Remove a task's namespace and host ports. Does nothing if the task is not attached."""
        await self._run(lambda: self._state.detach(task_id))
        self.path_watch.note_change()

    async def entrust(self, task_id: str, pid: int) -> None:
        """Let a task's running container keep its namespace, which then needs no mount on the host."""
        await self._run(lambda: self._state.tasks.entrust(task_id, pid))

    async def connections(self, task_id: str) -> tuple[Connection, ...]:
        """Return the connections that clients have to a task's container, none if the task is not attached."""
        return await self._run(lambda: self._state.tasks.connections(task_id))

    async def listening_ports(self, task_id: str, has_routes: bool = False) -> frozenset[int] | None:
        """Return the TCP ports on which a task accepts clients from outside; None if that can't be found out."""
        return await self._run(lambda: self._state.tasks.listening_ports(task_id, has_routes))

    async def request_task(self, task_id: str, request: TaskRequest) -> SiteAnswer | None:
        """Send a request on behalf of a task of this node; None if that isn't possible."""
        # a node without routes never needs this code
        from shoal.network.routes.visitor import request_task

        try:
            as_gateway = request.is_from_gateway
            channel = await self._run(lambda: self._state.tasks.client_socket(task_id, as_gateway=as_gateway))
        except (OSError, Unavailable):
            return None
        with channel:
            return await request_task(request, channel)

    async def change(self, update: NetworkChange) -> None:
        """Apply a change from a manager; one older than the current state is ignored.

        Flows over UDP leave a backend that no longer serves; all flows to a task that is gone end.

        Raises:
            Unavailable: not started, or a part failed: the same change may be sent again.
        """
        try:
            await self._run(lambda: self._state.change(update))
        finally:
            self.path_watch.note_change()
            # After the mesh, which has the way to new tasks. That to old ones stays until they have ended.
            if update.gateway is not None:
                await self.gateway.change(update.gateway)
            elif update.ingress is not None:
                self.gateway.follow_paths()
        self._change_applied.set()
        self._change_applied = asyncio.Event()

    async def wait_for_routes(self) -> None:
        """Wait for the gateway, if it was too slow for `change`."""
        await self.gateway.wait_until_settled()

    async def set_local_networks(self, updates: tuple[OverlayUpdate, ...]) -> None:
        """Set the networks that only this node has (VXLAN id 0); others of that kind go. Raises as `change`."""
        await self._run(lambda: self._state.set_local_networks(updates))
        if any(update.overlay.host_link for update in updates):
            await self._firewall.include_named_links()

    async def routed_subnets(self) -> tuple[str, ...]:
        """Return the IPv4 subnets that the host has routes to, without those of networks that only this node has."""
        return await self._run(self._state.routed_subnets)

    def egress(self) -> tuple[str, str]:
        """Return the subnet through which containers reach the outside, and its gateway."""
        return self._state.ingress.gateway_network, self._state.ingress.addresses.gateway_address

    def host_address(self) -> str:
        """Return the address under which containers reach this node itself."""
        return self._state.ingress.addresses.gateway_address

    async def set_egress(self, options: GatewayNetwork) -> None:
        """Change the subnet through which containers reach the outside.

        Raises:
            Forbidden: containers are using the current one.
            InvalidArgument: a route of the host overlaps the new one.
        """
        await self._run(lambda: self._state.set_egress(options))

    async def host_link(self, name: str) -> rtnetlink.HostLink | None:
        """Return a link of the host, None if there is none with this name."""
        return await self._run(lambda: rtnetlink.describe_link(self._state.ingress.host_links, name))

    async def has_parent(self, name: str) -> bool:
        """Tell whether the host has this link for containers. A missing VLAN is created. Raises Unavailable."""
        return await self._run(lambda: self._state.overlays.has_parent(name))

    def find_network(self, reference: str) -> JoinedNetwork | None:
        """Return the id and name of a network that a change has named; None if there is none or not only one."""
        return self._state.overlays.find(reference)

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the swarm's networks that are set up on this node."""
        return self._state.overlays.swarm_networks()

    def network_peers(self, network_id: str | None) -> tuple[Peer, ...]:
        """Return the nodes with tasks on a network that this node is on. None: all nodes of the routing mesh."""
        return self._state.overlays.peers(network_id)

    async def wait_for_attachment(self, network_id: str, task_id: str) -> None:
        """Wait until a change has brought a standalone container's attachment to an overlay network.

        Knowing the network isn't enough: its removal, after the node's last container left it, may be on its way.
        """
        while not self._state.overlays.has_attachment(network_id, task_id):
            await self._change_applied.wait()

    async def set_ingress(self, state: IngressState) -> None:
        """Balance published ports to these backends; each port changes atomically. An older version is ignored.

        TCP connections to a removed backend may end in their own time; UDP flows move to another one.
        """
        await self._run(lambda: self._state.set_ingress(state))

    async def set_gates(self, gates: PortGates) -> None:
        """Withhold, hold or share published ports, and open all others. This lasts until the host restarts."""
        # the leader learns that tasks run before this node does; a service may also have none
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BACKENDS_SECONDS):
                while lacks_backends(self._state.ingress_state, self._state.gates, gates):
                    await self._change_applied.wait()
        await self._run(lambda: self._state.set_gates(gates))

    async def set_node_number(self, number: int) -> None:
        """Set this node's number in the swarm (0: none), which tells its own tasks from others'."""
        await self._run(lambda: self._state.set_node_number(number))
        self.path_watch.note_change()

    async def set_data_path(self, data_path: DataPath) -> None:
        """Connect the routing mesh to these nodes, so that published ports lead to tasks on all of them.

        If that fails, the reason is logged and published ports lead to this node's own tasks.
        """
        await self._run(lambda: self._state.set_data_path(data_path))
        self.path_watch.note_change()

    async def probe_peers(self) -> PathFacts:
        """Return whether the other nodes can be reached, and how well. A broken path takes seconds."""
        await self.path_watch.check_now()
        return await self._path_facts()

    async def watched_peers(self) -> SwarmFacts:
        """Like `probe_peers`, but at once."""
        paths = replace(await self._path_facts(), secret_refusal="")
        return SwarmFacts(own_address=self._state.own_address(), paths=paths)

    async def _path_facts(self) -> PathFacts:
        facts = await self._run(self._state.unmeasured_paths)
        return with_measurements(facts, self.path_watch, is_wireguard_up=self._state.overlays.wireguard.is_up)

    async def _set_paths(self, paths: tuple[MeasuredPath, ...]) -> None:
        try:
            await self._run(lambda: self._state.set_paths(paths))
        finally:
            self.gateway.follow_paths()

    async def port_conflicts(self) -> tuple[PortConflict, ...]:
        """Return the published ports on which other programs of this host listen."""
        return await self._run(self._state.port_conflicts)

    async def known_port_conflicts(self) -> tuple[PortConflict, ...]:
        """Like `port_conflicts`, but cheap. It may take a minute to notice a program that starts or ends."""
        return await self._run(self._state.watch_port_conflicts)

    async def _open_for_gateway(self, is_open: bool) -> None:
        await self._run(lambda: self._state.set_gateway_open(is_open))
        if is_open:
            await self._firewall.include_gateway()

    async def _run(self, work: Callable[[], Result]) -> Result:
        if self._worker is None:
            raise Unavailable("the node's network is not started")
        return await asyncio.get_running_loop().run_in_executor(self._worker, work)

    async def _watch(self) -> None:
        """Restart the proxy and wireguard-go if they have ended, and check what causes no events."""
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            await self._run(self._state.ingress.keep_forwarding)
            await self._run(self._state.proxy.ensure)
            await self._run(self._state.overlays.wireguard.ensure)
            await self._run(self._state.watch_port_conflicts)
            if self._state.paths:
                has_changed = await self._run(self._state.watch_overload)
                if has_changed:
                    self.gateway.follow_paths()
            # the administrator may have edited the firewall file
            await self._run(self._state.repair_rules)
            # legacy iptables sends no events
            if has_legacy_rules(4) or has_legacy_rules(6):
                await self._firewall.update()

    async def _watch_handshakes(self) -> None:
        wireguard = self._state.overlays.wireguard
        while True:
            await self._change_applied.wait()
            while (seconds := wireguard.retry_wait_seconds) is not None:
                await asyncio.sleep(seconds)
                await self._run(wireguard.retry_handshakes)

    async def _watch_ruleset(self) -> None:
        if self._state.events is not None:
            await RulesetWatcher(
                self._state.events, lambda: self._run(self._state.repair_rules), self._firewall.update
            ).run()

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
