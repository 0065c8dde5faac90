"""Containers as clients of virtual IPs: keeps the table in each one's namespace up to date, and ends stale flows there.

A container's table has the services of the networks that it is on, and no others. vips.py describes the table. A change
is encoded once for all containers that need the same one. Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

import structlog

from shoal.core.paths.backends import ALL_GOOD, NodePaths
from shoal.model.netstate import OverlayService
from shoal.network.kernel import conntrack, nfnetlink, tcp_reset
from shoal.network.kernel.netlink import Socket
from shoal.network.overlay.vips import (
    OVERFLOW,
    PEERS,
    TABLE,
    BackendSelector,
    change_batch,
    family_of,
    full_table_batch,
    selectors_of,
)
from shoal.network.overlay_state import StaleVipFlows, VipBackends, stale_vip_flows, vip_backends, with_least_reordering

_log = structlog.get_logger(__name__)

# per network; by the time that so many more tasks have gone, no client waits for the oldest any more
MAX_GONE_ADDRESSES = 256
# asking a container about more addresses than this is no cheaper than listing its flows
MAX_ADDRESSES_ASKED = 64


class VipClient:
    """A container: a netfilter socket in its namespace, its networks, and the selectors that its table has.

    `is_loaded`: the table is as it should be. If not, it is loaded whole at the next change.
    `knows_peers`: no flow is older than the table.
    """

    def __init__(self, rules: Socket, network_ids: tuple[str, ...], open_diagnostics: Callable[[], Socket]) -> None:
        self.rules = rules
        self.open_diagnostics = open_diagnostics
        self.network_ids = network_ids
        self.is_loaded = False
        self.knows_peers = False
        self.selectors: frozenset[BackendSelector] = frozenset()


class FullTableBatch(NamedTuple):
    """The encoded batch that loads a whole table, its last sequence number, and the selectors that it adds."""

    data: bytes
    last: int
    selectors: frozenset[BackendSelector]


class VipClients:
    """The containers of this node that are on overlay networks, by task id."""

    def __init__(self) -> None:
        self._clients: dict[str, VipClient] = {}
        # of each network: the backends by virtual IP, and the addresses of tasks that are gone, oldest first
        self._backends: dict[str, dict[str, VipBackends]] = {}
        self._gone: dict[str, dict[str, None]] = {}
        # by networks, until something changes: many containers often start at once
        self._full_batches: dict[tuple[str, ...], FullTableBatch] = {}

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._clients

    def has_network(self, network_id: str) -> bool:
        """Tell whether the virtual IPs of a network are tracked."""
        return network_id in self._backends

    def add_network(
        self, network_id: str, services: Iterable[OverlayService], node_number: int, paths: NodePaths = ALL_GOOD
    ) -> None:
        """Track the virtual IPs of a network, before its first container."""
        if network_id not in self._backends:
            self._backends[network_id] = vip_backends(services, node_number, paths)
            self._gone[network_id] = {}
            self._full_batches.clear()

    def drop_network(self, network_id: str) -> None:
        """Forget a network that no container is on."""
        self._backends.pop(network_id, None)
        self._gone.pop(network_id, None)
        self._full_batches.clear()

    def add(
        self, task_id: str, rules: Socket, network_ids: tuple[str, ...], open_diagnostics: Callable[[], Socket]
    ) -> None:
        """Load a container's table. The socket is closed here from now on.

        Raises:
            OSError: the kernel refuses the table.
        """
        self.remove(task_id)
        client = VipClient(rules, network_ids, open_diagnostics)
        try:
            self._load(client)
        except OSError:
            rules.close()
            raise
        self._clients[task_id] = client

    def set_networks(self, task_id: str, network_ids: tuple[str, ...]) -> None:
        """Load the table of a container again for other networks."""
        client = self._clients[task_id]
        client.network_ids = network_ids
        self._load(client)

    def remove(self, task_id: str) -> None:
        """Forget a container, whose table goes with its namespace."""
        client = self._clients.pop(task_id, None)
        if client is not None:
            client.rules.close()

    def change(
        self,
        network_id: str,
        old_services: list[OverlayService],
        new_services: list[OverlayService],
        node_number: int,
        paths: NodePaths = ALL_GOOD,
    ) -> None:
        """Update the tables of a network's containers for services that have changed, and end stale flows."""
        known = self._backends[network_id]
        wanted = vip_backends(new_services, node_number, paths)
        touched = {vip for service in old_services for vip in service.virtual_ips} | wanted.keys()
        before = {vip: known[vip] for vip in touched if vip in known}
        after = {vip: with_least_reordering(known.get(vip), backends) for vip, backends in wanted.items()}
        stale = stale_vip_flows(old_services, new_services, before, after)
        for vip in before.keys() - after.keys():
            del known[vip]
        known.update(after)
        gone, back = self._track_gone(network_id, stale.gone, new_services)
        if before == after and not gone and not back:
            return
        self._full_batches.clear()
        clients = [client for client in self._clients.values() if network_id in client.network_ids]
        needed = selectors_of(after.values())
        batches: dict[frozenset[BackendSelector], tuple[bytes, int]] = {}
        for client in clients:
            new_selectors = needed - client.selectors
            if new_selectors not in batches:
                batches[new_selectors] = change_batch(before, after, new_selectors, gone, back).finish()
            self._send(client, batches[new_selectors], new_selectors)
        if not stale.is_empty:
            addresses = stale.gone | {address for _, address in stale.withdrawn | stale.displaced}
            for client in clients:
                if _may_have_flows(client, addresses):
                    _delete_stale_flows(client, stale)

    def forget_attempts(self, network_id: str, addresses: Collection[str]) -> None:
        """Let unanswered connections to these tasks go to another backend when their clients repeat the SYN."""
        for client in self._clients.values():
            if network_id in client.network_ids:
                with contextlib.suppress(OSError):
                    conntrack.delete_attempts(client.rules, lambda flow: flow.replying_address in addresses)

    def _track_gone(
        self, network_id: str, addresses: Iterable[str], new_services: Iterable[OverlayService]
    ) -> tuple[list[str], list[str]]:
        """Add the addresses of tasks that are gone; return those to refuse from now on, and those to refuse no longer.

        An address is accepted again when another task has it, or when too many have gone after it.
        """
        known = self._gone[network_id]
        gone = [address for address in addresses if address not in known]
        known.update(dict.fromkeys(gone))
        in_use = {
            address for service in new_services for endpoint in service.endpoints for address in endpoint.addresses
        }
        back = [address for address in known if address in in_use]
        excess = max(0, len(known) - len(back) - MAX_GONE_ADDRESSES)
        back += itertools.islice((address for address in known if address not in in_use), excess)
        for address in back:
            del known[address]
        added = [address for address in gone if address in known]
        return added, [address for address in back if address not in gone]

    def _send(self, client: VipClient, batch: tuple[bytes, int], new_selectors: frozenset[BackendSelector]) -> None:
        try:
            if not client.is_loaded:
                raise OSError("an earlier load failed")
            client.is_loaded = False
            client.rules.send_batch(*batch)
            client.is_loaded = True
            client.selectors |= new_selectors
        except OSError as error:
            _log.warning("the kernel refused a change of virtual IPs: loading the whole table", reason=str(error))
            self._try_load(client)

    def _try_load(self, client: VipClient) -> None:
        try:
            self._load(client)
        except OSError as error:
            _log.error("could not load a container's virtual IPs: trying again at the next change", reason=str(error))

    def _load(self, client: VipClient) -> None:
        client.is_loaded = client.knows_peers = False
        batch = self._full_batches.get(client.network_ids)
        if batch is None:
            backends: dict[str, VipBackends] = {}
            gone: dict[str, None] = {}
            for network_id in client.network_ids:
                backends.update(self._backends.get(network_id, {}))
                gone.update(self._gone.get(network_id, {}))
            batch = FullTableBatch(*full_table_batch(backends, gone).finish(), selectors_of(backends.values()))
            self._full_batches[client.network_ids] = batch
        client.rules.send_batch(batch.data, batch.last)
        client.selectors = batch.selectors
        client.knows_peers = not conntrack.count(client.rules)
        client.is_loaded = True

    def close(self) -> None:
        """Close the descriptors."""
        for client in self._clients.values():
            client.rules.close()
        self._clients.clear()
        self._backends.clear()
        self._gone.clear()
        self._full_batches.clear()


def _may_have_flows(client: VipClient, addresses: Collection[str]) -> bool:
    """False only if it is certain that no flow of a container has one of these addresses at either end."""
    if not client.knows_peers or len(addresses) > MAX_ADDRESSES_ASKED:
        return True
    table = client.rules, nfnetlink.FAMILY_INET, TABLE
    keys = [(family_of(address).suffix, ipaddress.ip_address(address).packed) for address in addresses]
    try:
        if any(nfnetlink.has_element(*table, PEERS + suffix, key) for suffix, key in keys):
            return True
        return not all(nfnetlink.is_set_empty(*table, OVERFLOW + suffix) for suffix in dict(keys))
    except OSError:
        return True


def _delete_stale_flows(client: VipClient, stale: StaleVipFlows) -> None:
    """Delete stale flows from connection tracking, and abort their sockets. A failure is only logged."""

    def is_stale(flow: conntrack.Flow) -> bool:
        if flow.replying_address in stale.gone or (flow.is_established and flow.source[0] in stale.gone):
            return True
        pair = flow.destination_address, flow.replying_address
        return pair in stale.displaced or (flow.protocol == conntrack.UDP and pair in stale.withdrawn)

    try:
        flows = conntrack.delete_flows(client.rules, is_stale)
        # also as a server: a database would keep the locks of a dead client
        connections = {
            (flow.destination_port, *flow.source)
            if flow.source[0] in stale.gone
            else (flow.source[1], flow.destination_address, flow.destination_port)
            for flow in flows
            if flow.is_established
        }
        if connections:
            with contextlib.closing(client.open_diagnostics()) as channel:
                tcp_reset.abort_sockets(channel, connections)
    except OSError as error:
        _log.warning("could not end a container's stale flows: they will expire", reason=str(error))
        return
    if flows:
        _log.debug("deleted stale flows of a container", count=len(flows))
