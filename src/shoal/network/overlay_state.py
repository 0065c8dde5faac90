"""What a node knows of the overlay networks, and what the kernel should make of it. Pure.

Managers send changes; `apply_change` keeps the state. Two things are derived from it: where the tasks on other nodes
are (RemoteTask, for the VXLAN of each network), and what is behind each virtual IP (VipBackends, for the table in each
container's namespace).
"""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Collection, Iterable, Mapping

from shoal.core.paths.backends import ALL_GOOD, NodePaths, choose_backends
from shoal.model.base import Struct, replace
from shoal.model.netstate import DataPath, NetworkChange, Overlay, OverlayEndpoint, OverlayService, OverlayUpdate, Peer
from shoal.network.kernel.rtnetlink import mac_of

SOURCE = "source"


class NetworkState(Struct):
    """A network and the services on it, by id."""

    overlay: Overlay
    services: dict[str, OverlayService] = {}

    def endpoints(self) -> list[OverlayEndpoint]:
        return [endpoint for service in self.services.values() for endpoint in service.endpoints]


class OverlayState(Struct):
    """All networks by id, and the nodes, as of `version`."""

    version: int = 0
    data_path: DataPath = DataPath()
    networks: dict[str, NetworkState] = {}


def apply_change(state: OverlayState, change: NetworkChange) -> OverlayState:
    """Return the state after a change, whose version must not be lower than the current one."""
    named = {update.overlay.network_id for update in change.overlays}
    removed = set(change.removed_network_ids) - named
    networks = {
        network_id: network
        for network_id, network in state.networks.items()
        # a complete change lists all of the swarm's networks; those of this node alone (without a VNI) stay
        if network_id in named or not ((change.complete and network.overlay.vni) or network_id in removed)
    }
    for update in change.overlays:
        networks[update.overlay.network_id] = apply_update(networks.get(update.overlay.network_id), update)
    return OverlayState(version=change.version, data_path=change.data_path or state.data_path, networks=networks)


def apply_update(network: NetworkState | None, update: OverlayUpdate) -> NetworkState:
    """Return a network after an update. Services that did not change stay the same objects."""
    before = network.services if network is not None else {}
    services = {} if update.complete else dict(before)
    for service_id in update.removed_service_ids:
        services.pop(service_id, None)
    for service in update.services:
        old = before.get(service.service_id)
        services[service.service_id] = old if old == service else service
    return NetworkState(overlay=update.overlay, services=services)


def changed_services(
    before: NetworkState | None, after: NetworkState | None, update: OverlayUpdate | None = None
) -> tuple[list[OverlayService], list[OverlayService]]:
    """Return the services that differ, as they were and as they are now.

    Args:
        before, after: the network. Unchanged services must be the same objects, as `apply_update` leaves them.
        update: what changed the network, if known; a difference says which services to compare.
    """
    if before is after:
        return [], []
    old = before.services if before is not None else {}
    new = after.services if after is not None else {}
    if update is None or update.complete:
        candidates: Iterable[str] = dict.fromkeys((*old, *new))
    else:
        candidates = dict.fromkeys((*(each.service_id for each in update.services), *update.removed_service_ids))
    differing = [service_id for service_id in candidates if old.get(service_id) is not new.get(service_id)]
    return [old[each] for each in differing if each in old], [new[each] for each in differing if each in new]


def is_ipv4(address: str) -> bool:
    """Tell whether an address or subnet is IPv4."""
    return ":" not in address


def mac_of_addresses(addresses: Iterable[str]) -> bytes | None:
    """Return the MAC of a task's interface: derived from its IPv4 address as in Docker, else a hash of its address.

    None without addresses: the kernel chooses one.
    """
    listed = [address.partition("/")[0] for address in addresses if address]
    if not listed:
        return None
    for address in listed:
        if is_ipv4(address):
            return mac_of(address)
    return b"\x02\x43" + hashlib.sha256(ipaddress.ip_address(listed[0]).packed).digest()[:4]


class RemoteTask(Struct):
    """A task on another node: its MAC and addresses, and the address of the node to which VXLAN sends its frames."""

    mac: bytes
    addresses: tuple[str, ...]
    host: str


def peer_addresses(data_path: DataPath, node_number: int) -> dict[int, str]:
    """Return the addresses of the other nodes, by number."""
    return {peer.node_number: peer.address for peer in data_path.peers if peer.node_number != node_number}


def peers_on(state: OverlayState, network_id: str | None) -> tuple[Peer, ...]:
    """Return the nodes that have tasks on a network, by number. None: all nodes."""
    network = state.networks.get(network_id or "")
    numbers = {endpoint.node_number for endpoint in network.endpoints()} if network is not None else set()
    peers = (peer for peer in state.data_path.peers if network_id is None or peer.node_number in numbers)
    return tuple(sorted(peers, key=lambda peer: peer.node_number))


def own_address(data_path: DataPath, node_number: int) -> str | None:
    """Return the address under which other nodes reach this one, None if it is not known."""
    return next((peer.address for peer in data_path.peers if peer.node_number == node_number), None)


def remote_tasks(services: Iterable[OverlayService], peers: Mapping[int, str]) -> dict[bytes, RemoteTask]:
    """Return the tasks of services on other nodes, by MAC.

    Args:
        services: of one network.
        peers: the addresses of the other nodes, by number. Tasks on nodes that are not among them are left out.
    """
    found = {}
    for service in services:
        for endpoint in service.endpoints:
            host = peers.get(endpoint.node_number)
            if host is not None and endpoint.addresses:
                mac = mac_of_addresses(endpoint.addresses)
                if mac is None:
                    continue
                found[mac] = RemoteTask(mac=mac, addresses=endpoint.addresses, host=host)
    return found


class VipBackends(Struct):
    """The backends of a virtual IP, in the order of the kernel's entries. Without any, connections are refused."""

    virtual_ip: str
    addresses: tuple[str, ...] = ()
    is_by_source: bool = False


def vip_backends(
    services: Iterable[OverlayService], node_number: int, paths: NodePaths = ALL_GOOD
) -> dict[str, VipBackends]:
    """Return the backends of each virtual IP, as the node with this number balances it."""
    found = {}
    for service in services:
        serving = [endpoint for endpoint in service.endpoints if endpoint.serving]
        chosen = choose_backends(serving, paths, node_number, service.affinity, prefers_near=service.prefers_near)
        addresses = [address for endpoint in chosen for address in endpoint.addresses]
        for virtual_ip in service.virtual_ips:
            family = is_ipv4(virtual_ip)
            found[virtual_ip] = VipBackends(
                virtual_ip=virtual_ip,
                addresses=tuple(dict.fromkeys(address for address in addresses if is_ipv4(address) == family)),
                is_by_source=service.affinity == SOURCE,
            )
    return found


def with_least_reordering(before: VipBackends | None, wanted: VipBackends) -> VipBackends:
    """Return `wanted` in the order that differs least from what the kernel has.

    The last backend fills the gap of a removed one, and new ones are appended. So adding or removing one backend
    changes a few entries, even among a thousand.
    """
    if before is None:
        return wanted
    keep, known = set(wanted.addresses), set(before.addresses)
    order = list(before.addresses)
    index = 0
    while index < len(order):
        if order[index] in keep:
            index += 1
            continue
        last = order.pop()
        if index < len(order):
            order[index] = last
    order += [address for address in wanted.addresses if address not in known]
    return replace(wanted, addresses=tuple(order))


class StaleVipFlows(Struct):
    """Tracked flows in the clients' namespaces that must not go on.

    `withdrawn`: pairs of a virtual IP and a backend that it no longer has. Their UDP flows move to another backend,
    while TCP connections may end in their own time. `gone`: addresses of tasks that no longer exist, whose flows all
    end. `displaced`: pairs of a virtual IP and its former primary, whose flows all end.
    """

    displaced: frozenset[tuple[str, str]] = frozenset()
    withdrawn: frozenset[tuple[str, str]] = frozenset()
    gone: frozenset[str] = frozenset()

    @property
    def is_empty(self) -> bool:
        """Whether no flow is stale."""
        return not (self.withdrawn or self.gone or self.displaced)


def stale_vip_flows(
    old_services: Collection[OverlayService],
    new_services: Collection[OverlayService],
    before: Mapping[str, VipBackends],
    after: Mapping[str, VipBackends],
) -> StaleVipFlows:
    """Return the flows that a change of services, and of the backends of their virtual IPs, makes stale."""
    withdrawn = set()
    for virtual_ip, backends in before.items():
        kept = after[virtual_ip].addresses if virtual_ip in after else ()
        withdrawn |= {(virtual_ip, address) for address in set(backends.addresses) - set(kept)}
    gone = _task_addresses(old_services) - _task_addresses(new_services)
    displaced = _displaced(new_services) - _displaced(old_services)
    return StaleVipFlows(withdrawn=frozenset(withdrawn), gone=frozenset(gone), displaced=displaced)


def _displaced(services: Iterable[OverlayService]) -> frozenset[tuple[str, str]]:
    pairs = ((service, each) for service in services for each in service.endpoints if each.is_displaced)
    return frozenset(
        (vip, address) for service, each in pairs for vip in service.virtual_ips for address in each.addresses
    )


def _task_addresses(services: Iterable[OverlayService]) -> set[str]:
    return {address for service in services for endpoint in service.endpoints for address in endpoint.addresses}
