"""The overlay networks of a node: applies changes to the kernel, to the containers' tables and to the resolver.

Three things lead a container to a task on another node: a name gives it the address, or a virtual IP whose backends
include it; and entries of the network's VXLAN say which node has that address. A change is applied in this order:

    1. VXLAN entries of new tasks       a new task can be reached
    2. backends of virtual IPs          connections go to new tasks, and no longer to old ones
    3. names                            so do those by address
    4. VXLAN entries of old tasks       nothing leads to them any more

So at every moment, all that a container can learn of is reachable, and no packet is lost to a missing entry. A part
that fails leaves its network in `_out_of_sync`; the next change, which may be the same one again, rebuilds that
network.

What follows from the managers' data is computed in state.py. Which tasks are here is for task_namespaces.py to know.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import structlog

from shoal.core.networks.kinds import BRIDGE_DRIVER, IPVLAN_DRIVER, MACVLAN_DRIVER, OVERLAY_DRIVER
from shoal.core.paths.backends import ALL_GOOD, NodePaths
from shoal.errors import Unavailable
from shoal.model.base import replace
from shoal.model.netstate import (
    DataPath,
    JoinedNetwork,
    NetworkChange,
    Overlay,
    OverlayService,
    OverlayUpdate,
    Peer,
    SandboxRequest,
)
from shoal.network.ingress.mesh_state import MeshState, encrypted_mesh
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import rtnetlink, underlay, vlan
from shoal.network.kernel.netlink import Socket
from shoal.network.names.name_server import NameServer
from shoal.network.overlay import host_links
from shoal.network.overlay.sandboxes import OverlaySandboxes, VxlanConfig
from shoal.network.overlay.vip_clients import VipClients
from shoal.network.overlay_state import (
    NetworkState,
    OverlayState,
    apply_change,
    changed_services,
    is_ipv4,
    own_address,
    peer_addresses,
    peers_on,
    remote_tasks,
)
from shoal.network.records import NetworkRecords
from shoal.network.wireguard.config import encrypted_mtu_bytes
from shoal.network.wireguard.mesh import WireGuardMesh

# the largest default of networks that only this node has
LOCAL_MTU_BYTES = 1500
_log = structlog.get_logger(__name__)


class NetworkTransition(NamedTuple):
    """A network before and after a change, with those services that differ."""

    network_id: str
    before: NetworkState | None
    after: NetworkState | None
    old_services: list[OverlayService]
    new_services: list[OverlayService]


class OverlayNetworks:
    """Keeps the overlay networks that tasks on this node use. `version` is the last change that was applied whole."""

    def __init__(
        self, directory: Path, ingress: IngressSandbox, records: NetworkRecords, names: NameServer, key_file: Path
    ) -> None:
        self.wireguard = WireGuardMesh(ingress, key_file)
        self._ingress = ingress
        self._records = records
        self._names = names
        self._state = OverlayState()
        self._node_number = 0
        # networks whose kernel state may differ from `_state`; the next change rebuilds them
        self._out_of_sync: set[str] = set()
        # while the routing mesh is encrypted: its VXLAN identifier (else 0), and the nodes it connects to
        self._mesh_vni = 0
        self._mesh_nodes: frozenset[int] = frozenset()
        self.sandboxes = OverlaySandboxes(directory, ingress, records)
        self.clients = VipClients()
        self._plain_paths = self._encrypted_paths = ALL_GOOD
        self.version = 0

    def start(self, used: Collection[str], node_number: int) -> None:
        """Adopt what an earlier daemon left of the networks that tasks here use, and bring it up to date."""
        self._node_number = node_number
        self._state = self._records.read_overlay_state()
        self.sandboxes.adopt({*used, *self._with_host()})
        self.wireguard.start()
        self.wireguard.renew_key(self._state.data_path.key_generation)
        self._names.start()
        for network in self._state.networks.values():
            services = tuple(network.services.values())
            self._names.set_network(OverlayUpdate(overlay=network.overlay, complete=True, services=services))
        for network_id in self.sandboxes.ids():
            if network_id in self._state.networks:
                self._bring_up(network_id)
            else:
                self.clients.add_network(network_id, (), node_number)
        self.version = self._state.version

    def change(self, change: NetworkChange) -> None:
        """Apply a change, in the order that the module describes. One older than the current state is ignored.

        Raises:
            Unavailable: a part failed; the next change, which may be the same one, tries again.
        """
        before = self._state
        if change.version < before.version:
            _log.info("ignored an older change", version=change.version, current=before.version)
            return
        after = apply_change(before, change)
        # first, so that a daemon that is killed from here on applies the change when it starts again
        self._records.write_overlay_state(before, after, change.overlays)
        self._state = after
        if after.data_path != before.data_path:
            self._out_of_sync |= set(self.sandboxes.ids())
            self.wireguard.renew_key(after.data_path.key_generation)
        updates = {update.overlay.network_id: update for update in change.overlays}
        failures = []
        transitions = []
        for network_id in self.sandboxes.ids():
            old, new = before.networks.get(network_id), after.networks.get(network_id)
            transition = NetworkTransition(network_id, old, new, *changed_services(old, new, updates.get(network_id)))
            transitions.append(transition)
            try:
                self._add_tasks(transition)
            except (OSError, Unavailable) as error:
                self._out_of_sync.add(network_id)
                failures.append(f"network {network_id}: {error}")
        for update in change.overlays:
            self._names.set_network(update)
        for network_id in before.networks.keys() - after.networks.keys():
            self._names.remove_network(network_id)
        for transition in transitions:
            try:
                self._remove_tasks(transition)
            except OSError as error:
                self._out_of_sync.add(transition.network_id)
                failures.append(f"network {transition.network_id}: {error}")
        self.wireguard.start_handshakes(self.encrypted_peers())
        if failures:
            raise Unavailable(f"could not update all overlay networks: {'; '.join(failures)}")
        self.version = after.version

    def set_local_networks(self, updates: tuple[OverlayUpdate, ...]) -> None:
        """Set the networks that only this node has. Those that are not among them are removed."""
        named = {update.overlay.network_id for update in updates}
        known = (network.overlay for network in self._state.networks.values())
        removed = tuple(overlay.network_id for overlay in known if not overlay.vni and overlay.network_id not in named)
        self.change(NetworkChange(version=self._state.version, overlays=updates, removed_network_ids=removed))
        for network_id in self._with_host():
            if network_id not in self.sandboxes:
                self._bring_up(network_id)

        parents = {network.overlay.parent for network in self._state.networks.values()}
        for index in rtnetlink.links_in_groups(self._ingress.host_links, frozenset({self._ingress.names.vlan_group})):
            name = socket.if_indextoname(index)
            if name not in parents:
                self._ingress.host_links.execute([rtnetlink.delete_link(name)])

    def has_parent(self, name: str) -> bool:
        """Tell whether this host has a link for containers. A missing VLAN is created. Raises Unavailable."""
        return bool(vlan.find_or_create(self._ingress.host_links, name, self._ingress.names.vlan_group))

    def _with_host(self) -> list[str]:
        """Return the networks that this host is on itself. They exist without containers, too."""
        return [network_id for network_id, network in self._state.networks.items() if network.overlay.has_host]

    def has_attachment(self, network_id: str, task_id: str) -> bool:
        """Tell whether a change has named a standalone container's attachment. Safe to call from any thread."""
        network = self._state.networks.get(network_id)
        return network is not None and task_id in network.services

    def find(self, reference: str) -> JoinedNetwork | None:
        """Return the id and name of the only known network with this id, name or id prefix. For any thread."""
        known = [network.overlay for network in self._state.networks.values()]
        exact = [each for each in known if reference in (each.network_id, each.name)]
        found = exact or [each for each in known if reference and each.network_id.startswith(reference)]
        return JoinedNetwork(name=found[0].name, network_id=found[0].network_id) if len(found) == 1 else None

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the known networks that span nodes. For any thread."""
        return tuple(network.overlay for network in self._state.networks.values() if network.overlay.vni)

    def peers(self, network_id: str | None) -> tuple[Peer, ...]:
        """Return `peers_on` for the current state. For any thread."""
        return peers_on(self._state, network_id)

    def lower_version(self, version: int) -> None:
        """Accept changes from this version on, if it is lower than the current one."""
        if version < self._state.version:
            self._state = replace(self._state, version=version)
            self.version = version

    def set_node_number(self, number: int) -> None:
        """Set this node's number, which tells its own tasks from those behind a VXLAN."""
        if number == self._node_number:
            return
        self._node_number = number
        for network_id in self.sandboxes.ids():
            network = self._state.networks.get(network_id)
            if network is not None:
                services = list(network.services.values())
                self._bring_up(network_id)
                self.clients.change(network_id, services, services, number, self._paths_of(network))

    def set_paths(self, plain: NodePaths, encrypted: NodePaths) -> None:
        """Choose the backends of all virtual IPs anew, if this node's paths have changed."""
        if (plain, encrypted) == (self._plain_paths, self._encrypted_paths):
            return
        self._plain_paths, self._encrypted_paths = plain, encrypted
        for network_id, network in self._state.networks.items():
            if not self.clients.has_network(network_id):
                continue
            services, paths = list(network.services.values()), self._paths_of(network)
            self.clients.change(network_id, services, services, self._node_number, paths)
            broken_numbers = paths.broken_numbers
            unreachable = [endpoint for endpoint in network.endpoints() if endpoint.node_number in broken_numbers]
            if unreachable:
                addresses = {address for endpoint in unreachable for address in endpoint.addresses}
                self.clients.forget_attempts(network_id, addresses)

    def _paths_of(self, network: NetworkState | None) -> NodePaths:
        return self._encrypted_paths if network is not None and network.overlay.encrypted else self._plain_paths

    def nodes_with_started_tasks(self, *, is_encrypted: bool) -> set[int]:
        """Return the nodes that share a network with this one. One that still pulls an image has no link there yet."""
        numbers = set()
        for network_id, network in self._state.networks.items():
            if network_id in self.sandboxes and network.overlay.encrypted == is_encrypted:
                for endpoint in network.endpoints():
                    if endpoint.serving or endpoint.is_standby or endpoint.awaits_health:
                        numbers.add(endpoint.node_number)
        return numbers

    def prepare(self, request: SandboxRequest) -> None:
        """Create the namespaces of a task's networks.

        Raises:
            Unavailable: this node does not know a network yet, or cannot encrypt it.
        """
        for link in request.overlays:
            if link.network_id not in self._state.networks:
                raise Unavailable(f"this node does not know the network {link.network_id} yet: no manager has sent it")
            if not self.clients.has_network(link.network_id):
                self._bring_up(link.network_id)

    def joined(self, request: SandboxRequest) -> tuple[JoinedNetwork, ...]:
        """Return the overlay networks of a request with their names."""
        joined = []
        for link in request.overlays:
            network = self._state.networks.get(link.network_id)
            made = JoinedNetwork(name=link.network_id, network_id=link.network_id, addresses=link.addresses)
            if network is not None:
                overlay = network.overlay
                # the gateway of an overlay network is no way out
                has_gateway = not (overlay.vni or overlay.internal or overlay.is_routed)
                driver = OVERLAY_DRIVER if overlay.vni else BRIDGE_DRIVER
                if overlay.parent:
                    driver = IPVLAN_DRIVER if overlay.flag else MACVLAN_DRIVER
                gateways = (*overlay.routers, *overlay.gateways) if has_gateway else ()
                made = replace(made, name=overlay.name, driver=overlay.plugin or driver, gateways=gateways)
            if (plugin := link.options.plugin) is not None:
                gateways = tuple(route.next_hop for route in plugin.routes if route.is_default and route.next_hop)
                made = replace(made, gateways=gateways, mac_address=link.options.mac_address)
            joined.append(made)
        return tuple(joined)

    def connect(
        self, request: SandboxRequest, namespace: Path, rules: Socket | None, open_diagnostics: Callable[[], Socket]
    ) -> None:
        """Give a task virtual IPs and names, once its namespace has its links.

        Args:
            request: names the networks.
            namespace: the file that the task's namespace is bound to.
            rules: a netfilter socket there, None if an earlier call has passed one.
            open_diagnostics: opens a SOCK_DIAG socket there.
        """
        network_ids = tuple(link.network_id for link in request.overlays)
        if rules is not None:
            self.clients.add(request.task_id, rules, network_ids, open_diagnostics)
        else:
            self.clients.set_networks(request.task_id, network_ids)
        self._names.add_container(request, namespace)

    def disconnect(self, task_id: str) -> None:
        """Take names and virtual IPs away, before the links go."""
        self._names.remove_container(task_id)
        self.clients.remove(task_id)

    def remove_unused(self, used: Collection[str]) -> None:
        """Delete the namespaces of networks that no task here uses, except for those that this host is on."""
        kept = {*used, *self._with_host()}
        for network_id in self.sandboxes.ids():
            if network_id not in kept:
                self.clients.drop_network(network_id)
                self._out_of_sync.discard(network_id)
                self.sandboxes.remove(network_id)
        self.remove_unused_wireguard()

    def remove_unused_wireguard(self) -> None:
        """Delete the WireGuard link if nothing here is encrypted."""
        if not self._mesh_vni and not any(self._encrypted_networks()):
            self.wireguard.remove()

    def close(self, remove: bool) -> None:
        """Close the descriptors. `remove`: forget all networks too; their namespaces went with the last tasks."""
        if remove:
            for network_id in self._state.networks:
                self._names.remove_network(network_id)
            self._state = OverlayState()
            self.remove_unused(())
            self.version = 0
        self._names.close(remove)
        self.clients.close()
        self.sandboxes.close()

    def _add_tasks(self, transition: NetworkTransition) -> None:
        """Make new tasks reachable, then switch virtual IPs to them."""
        network_id, before, after, old_services, new_services = transition
        overlay_changed = before is not None and after is not None and before.overlay != after.overlay
        if after is not None and (network_id in self._out_of_sync or overlay_changed or before is None):
            self._bring_up(network_id)
        elif old_services or new_services:
            self.sandboxes.set_remote_tasks(network_id, (), remote_tasks(new_services, self._vxlan_peers(after)))
        if old_services or new_services:
            self.clients.change(network_id, old_services, new_services, self._node_number, self._paths_of(after))
        self._out_of_sync.discard(network_id)

    def _remove_tasks(self, transition: NetworkTransition) -> None:
        """Delete the VXLAN entries of tasks that are gone."""
        if transition.old_services:
            peers = self._vxlan_peers(transition.after or transition.before)
            removed, current = (
                remote_tasks(each, peers) for each in (transition.old_services, transition.new_services)
            )
            self.sandboxes.set_remote_tasks(transition.network_id, removed, current)

    def _bring_up(self, network_id: str) -> None:
        """Create or rebuild a network's namespace, with the VXLAN entries of all tasks on other nodes."""
        network = self._state.networks[network_id]
        config, path_bytes = self._vxlan_config(network)
        sandbox = self.sandboxes.create(network.overlay, config)
        if config.vni and path_bytes < sandbox.mtu_bytes:
            self.sandboxes.limit_segments(network_id, path_bytes)
        wanted = remote_tasks(network.services.values(), self._vxlan_peers(network))
        self.sandboxes.set_remote_tasks(network_id, tuple(self.sandboxes[network_id].remote_tasks), wanted)
        self.clients.add_network(network_id, network.services.values(), self._node_number, self._paths_of(network))

    def _vxlan_config(self, network: NetworkState) -> tuple[VxlanConfig, int]:
        """Return how a network's links are made, and the largest packet that reaches other nodes in one piece."""
        overlay = network.overlay
        if not overlay.vni:
            return VxlanConfig(vni=0, port=0, local=None, mtu_bytes=overlay.mtu_bytes or self._local_mtu(overlay)), 0
        data_path = self._state.data_path
        peers: Iterable[str] = peer_addresses(data_path, self._node_number).values()
        path = underlay.find(self._ingress.host_links, own_address(data_path, self._node_number), tuple(peers))
        path_bytes = encrypted_mtu_bytes(path.mtu_bytes) if overlay.encrypted else path.mtu_bytes
        # also without IPv6: a smaller link would drop the datagrams of nodes whose links were made earlier
        mtu_bytes = max(path_bytes, underlay.MIN_MTU_BYTES)
        if overlay.mtu_bytes:
            mtu_bytes = _inside_tunnels(overlay, path.overhead_bytes)
        # raises if this node cannot encrypt: the network must not go out in the clear
        local = self.wireguard.connect(data_path, self._node_number, mtu_bytes) if overlay.encrypted else path.local
        config = VxlanConfig(
            vni=overlay.vni, port=data_path.port, local=local, mtu_bytes=mtu_bytes, is_encrypted=overlay.encrypted
        )
        return config, path_bytes

    def _local_mtu(self, overlay: Overlay) -> int:
        """Return the default MTU of a network that only this node has. 0: a macvlan takes its parent's."""
        if overlay.parent:
            return 0
        if bridge_index := host_links.bridge_of(self._ingress, overlay):
            # a smaller port would lower the MTU of the host's own bridge
            return min(LOCAL_MTU_BYTES, underlay.mtu_of(self._ingress.host_links, bridge_index))
        return LOCAL_MTU_BYTES if overlay.internal else self._ingress.fitted_mtu_bytes(LOCAL_MTU_BYTES)

    def _vxlan_peers(self, network: NetworkState | None) -> dict[int, str]:
        """Return the addresses, by node number, to which a network's VXLAN sends."""
        if network is not None and network.overlay.encrypted:
            return self.wireguard.peer_addresses(self._state.data_path, self._node_number)
        return peer_addresses(self._state.data_path, self._node_number)

    def set_encrypted_mesh(self, vni: int, nodes: frozenset[int] = frozenset()) -> None:
        """Set the routing mesh's VXLAN identifier and nodes while it is encrypted, 0 if it is not."""
        self._mesh_vni, self._mesh_nodes = vni, nodes

    def encrypt_mesh(self, mesh: MeshState, data_path: DataPath, max_mtu_bytes: int) -> MeshState:
        """Return the routing mesh, which must have a link, as it goes through WireGuard.

        Raises:
            Unavailable: this node cannot encrypt.
        """
        peers = tuple(mesh.remotes.values())
        path = underlay.find(self._ingress.host_links, own_address(data_path, self._node_number), peers)
        mtu_bytes = min(max_mtu_bytes, encrypted_mtu_bytes(path.mtu_bytes))
        local = self.wireguard.connect(data_path, self._node_number, mtu_bytes)
        return encrypted_mesh(mesh, local, self.wireguard.peer_addresses(data_path, self._node_number), mtu_bytes)

    def encrypted_peers(self) -> frozenset[int]:
        """Return the numbers of the other nodes with which this one shares an encrypted network."""
        return self._mesh_nodes | frozenset(
            endpoint.node_number
            for network in self._encrypted_networks()
            for service in network.services.values()
            for endpoint in service.endpoints
            if endpoint.node_number != self._node_number
        )

    def _encrypted_networks(self) -> Iterator[NetworkState]:
        for network_id in self.sandboxes.ids():
            network = self._state.networks.get(network_id)
            if network is not None and network.overlay.encrypted:
                yield network


def _inside_tunnels(overlay: Overlay, vxlan_bytes: int) -> int:
    """Return the MTU of a network whose option says what the link between the nodes carries, as it does in Docker."""
    mtu_bytes = overlay.mtu_bytes - vxlan_bytes
    if overlay.encrypted:
        mtu_bytes = encrypted_mtu_bytes(mtu_bytes)
    return mtu_bytes if all(map(is_ipv4, overlay.subnets)) else max(mtu_bytes, underlay.MIN_MTU_BYTES)
