"""The network namespaces of tasks: creates them with their links, addresses and routes, changes and removes them.

A task has a link to each of its overlay networks, the first one as eth0, and after these one to the ingress sandbox if
it may talk to the outside (egress) and no network of this node leads there (overlay/exits.py). All is done by raw
rtnetlink, which takes about 1 ms for a link instead of 19 with the program `ip`. A record on disk says what is being
made or changed, so that the next daemon can finish or undo it.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network
from pathlib import Path

import structlog

from shoal.core.networks.kinds import gateways_near
from shoal.errors import Unavailable
from shoal.model.base import replace
from shoal.model.netstate import Connection, OverlayLink, Sandbox, SandboxRequest
from shoal.network.firewall.direct_access import DirectAccess, direct_access
from shoal.network.ingress.port_state import Exit
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, nft, policy_routing, rtnetlink, sock_diag, vxlan
from shoal.network.kernel.features import forwards_ipv6
from shoal.network.kernel.netlink import NETFILTER, ROUTE, Message, Socket
from shoal.network.namespace_files import NamespaceFiles
from shoal.network.overlay.sandboxes import OverlaySandboxes
from shoal.network.overlay_state import is_ipv4, mac_of_addresses
from shoal.network.records import EGRESS, NetworkRecords, TaskRecord
from shoal.network.settings import veth_name_of
from shoal.network.subnets import next_address
from shoal.network.task_links import OpenNamespace, TaskLinks, interface_names, link_local, plugin_routes, requested_mac

_log = structlog.get_logger(__name__)

# the routing table for what leaves by the egress link although the default route is another network's
EGRESS_TABLE, EGRESS_PRIORITY = 100, 100


class TaskNamespaces:
    """The tasks of this node that are attached to its network, by task id."""

    def __init__(
        self, directory: Path, ingress: IngressSandbox, records: NetworkRecords, sandboxes: OverlaySandboxes
    ) -> None:
        self._files = NamespaceFiles(directory)
        self._ingress = ingress
        self._records = records
        self._sandboxes = sandboxes
        self._links = TaskLinks(ingress, sandboxes)
        self._last_address: str | None = None
        # by task, the addresses of the ports that gateways are forwarded to
        self._forwarded: dict[str, dict[int, str]] = {}
        self.tasks: dict[str, TaskRecord] = {}

    def path_of(self, task_id: str) -> Path:
        """Return the file that a task's namespace is bound to."""
        return self._files.path_of(task_id)

    def adopt(self) -> None:
        """Take over the namespaces that an earlier daemon made, and remove incomplete ones."""
        for record in self._records.read_tasks():
            request = record.request
            # also one that is removed at once: its links are deleted from inside
            exists = request.host_network or self._files.adopt(request.task_id, record.inode)
            if exists and record.complete and self._is_intact(record):
                self.tasks[request.task_id] = record
                if record.address:
                    # the link to the sandbox may have been replaced, and the route gone with it
                    self._ingress.host_links.execute([self._host_route(record.address)])
                _log.info("adopted a task's namespace", task=request.task_id, address=record.address)
            else:
                _log.info("removing a task's incomplete namespace", task=request.task_id)
                self._remove(record)

    def _is_intact(self, record: TaskRecord) -> bool:
        request = record.request
        if request.host_network:
            return True
        has_networks = all(self._sandboxes.exists(link.network_id) for link in request.overlays)
        return has_networks and not self._ingress.is_new

    def resume_changes(self) -> None:
        """Finish what an earlier daemon began to change. The overlay networks must be up."""
        self._links.delete_stray_ports(self.tasks)
        for record in list(self.tasks.values()):
            if record.changing:
                self._change_links(record)

    def networks(self) -> frozenset[str]:
        """Return the overlay networks that tasks are on or just leaving."""
        return frozenset(
            network_id
            for record in self.tasks.values()
            for network_id in (*record.changing, *(link.network_id for link in record.request.overlays))
            if network_id != EGRESS
        )

    def exits(self, without: str = "") -> tuple[Exit, ...]:
        """Return how tasks reach the outside through networks of this node. `without`: a task to leave out."""
        return tuple(
            Exit(
                address=record.exit_address,
                alias=record.address,
                is_entry=not record.has_link,
                source=self._source_of(record.exit_network_id),
            )
            for task_id, record in self.tasks.items()
            if record.exit_address and task_id != without
        )

    def direct_access(self, without: str = "") -> DirectAccess:
        """Return what other hosts reach at the addresses of containers. `without`: a task to leave out."""
        overlays = (self._sandboxes[network_id].overlay for network_id in self._sandboxes.ids())
        requests = (record.request for task_id, record in self.tasks.items() if task_id != without)
        return direct_access(filter(None, overlays), requests)

    def follow_exits(self) -> bool:
        """Change the tasks whose network has got another way out; return whether there were any."""
        outdated = [
            record
            for record in self.tasks.values()
            if record.request.default_network_id and self._exit_of(record.request)[1] != record.exit_address
        ]
        for record in outdated:
            self._change(record, record.request)
        return bool(outdated)

    def _source_of(self, network_id: str) -> str:
        overlay = self._sandboxes[network_id].overlay if network_id in self._sandboxes else None
        return overlay.source_address if overlay is not None else ""

    def attach(self, request: SandboxRequest) -> Sandbox:
        """Create a task's namespace, or change an existing one to match the request."""
        record = self.tasks.get(request.task_id)
        if record is not None:
            if record.request != request:
                self._change(record, request)
            return self._sandbox_of(self.tasks[request.task_id])
        exit_network_id, exit_address = self._exit_of(request)
        has_link = self._needs_link(request, exit_address)
        record = TaskRecord(
            request=request,
            address=(request.ingress_address or self._free_address()) if has_link or exit_address else "",
            names=interface_names({}, request, has_link, self._prefixes(request)),
            exit_network_id=exit_network_id,
            exit_address=exit_address,
        )
        self._records.write_task(record)
        try:
            inode = 0 if request.host_network else self._create(record)
        except BaseException:
            self._remove(record)
            raise
        record = replace(record, complete=True, inode=inode)
        self._records.write_task(record)
        self.tasks[request.task_id] = record
        return self._sandbox_of(record)

    def detach(self, task_id: str) -> None:
        """Remove a task's namespace. Does nothing if it has none."""
        self._forwarded.pop(task_id, None)
        if task_id in self.tasks:
            self._remove(self.tasks[task_id])
            del self.tasks[task_id]

    def entrust(self, task_id: str, pid: int) -> None:
        """Let the main process of a task's container keep its namespace. Does nothing if that isn't possible."""
        record = self.tasks.get(task_id)
        # the next daemon finds a macvlan only through the mount, if the process has ended by then
        if record is not None and not record.request.host_network and self._links.has_only_ports(record.request):
            try:
                self._files.entrust(task_id, pid)
            except OSError as error:
                _log.warning("a task's namespace remains mounted", task=task_id, reason=str(error))

    def close(self) -> None:
        """Close the namespaces, which remain."""
        self._files.close()

    def open_socket(self, task_id: str, protocol: int) -> Socket:
        """Return a netlink socket in a task's namespace. Raises FileNotFoundError."""
        with namespace.entered(self._files.descriptor(task_id), self._ingress.host_netns):
            return Socket(protocol)

    def client_socket(self, task_id: str, *, as_gateway: bool) -> socket.socket:
        """Return a TCP socket in a task's namespace, or in the one from which gateways connect. Raises OSError."""
        netns = self._ingress.netns if as_gateway else self._files.descriptor(task_id)
        with namespace.entered(netns, self._ingress.host_netns):
            return socket.socket()

    def connections(self, task_id: str) -> tuple[Connection, ...]:
        """Return the connections that clients have to a task, none if it is not attached. Raises Unavailable."""
        record = self.tasks.get(task_id)
        if record is None or record.request.host_network:
            return ()
        try:
            channel = self.open_socket(task_id, sock_diag.SOCK_DIAG)
        except FileNotFoundError:
            return ()
        try:
            settings = self._ingress.settings
            return sock_diag.inbound(
                channel, (IPv4Network(settings.mesh_network), IPv4Network(settings.sandbox_gateway))
            )
        except OSError as error:
            raise Unavailable(f"could not read the connections of task {task_id}: {error}") from error
        finally:
            channel.close()

    def listening_ports(self, task_id: str, has_routes: bool = False) -> frozenset[int] | None:
        """Return the TCP ports on which a task accepts clients from outside; None if that can't be found out.

        With `has_routes`, ports that are only open at its host name count too: gateways are forwarded to them.
        """
        record = self.tasks.get(task_id)
        if record is None or record.request.host_network:
            return None
        # published ports and routes don't lead to these addresses
        inner = {address.partition("/")[0] for link in record.request.overlays for address in link.addresses}
        try:
            with contextlib.closing(self.open_socket(task_id, sock_diag.SOCK_DIAG)) as channel:
                found = sock_diag.listeners(channel)
        except OSError:
            return None
        ports = frozenset(port for address, port in found if not address.is_loopback and str(address) not in inner)
        if has_routes:
            hidden = {port: str(address) for address, port in found if str(address) in inner and port not in ports}
            self._forward_gateways(record, hidden)
        return ports.union(self._forwarded.get(task_id, ()))

    def leaves_connections_waiting(self, task_id: str) -> bool:
        if self.tasks[task_id].request.host_network:
            return False
        try:
            with contextlib.closing(self.open_socket(task_id, sock_diag.SOCK_DIAG)) as channel:
                return sock_diag.has_unaccepted_connections(channel)
        except OSError:
            return False

    def _forward_gateways(self, record: TaskRecord, addresses: dict[int, str]) -> None:
        """Send the gateways' connections for these ports on to the task's addresses in its overlay networks."""
        task_id, settings = record.request.task_id, self._ingress.settings
        if addresses == self._forwarded.get(task_id, {}):
            return
        match = f"ip saddr {{ {settings.mesh_network}, {settings.sandbox_gateway} }} ip daddr {record.address}"
        rules = "".join(f"    {match} tcp dport {port} dnat to {address}\n" for port, address in addresses.items())
        table = nft.replace_table("ip", "shoal_routes", nft.nat_chains("prerouting", -100, rules))
        try:
            with namespace.entered(self._files.descriptor(task_id), self._ingress.host_netns):
                nft.load(settings.nft_command, table)
            self._forwarded[task_id] = addresses
        except (OSError, Unavailable) as error:
            _log.warning("routes can't reach a task at its host name", task=task_id, reason=str(error))

    def open_rules(self, task_id: str) -> Socket:
        """Return a netfilter socket in a task's namespace."""
        rules = self.open_socket(task_id, NETFILTER)
        rules.enlarge_buffers()
        return rules

    def _sandbox_of(self, record: TaskRecord) -> Sandbox:
        request = record.request
        if request.host_network:
            return Sandbox(task_id=request.task_id, path="")
        path = str(self.path_of(request.task_id))
        addresses = [address for link in request.overlays for address in link.addresses]
        # Elsewhere this link is only the way out, and no other container reaches its address. Programs that look up
        # their own name, to tell others where they are, must not find it.
        if record.has_link and (request.on_bridge or not addresses):
            addresses.append(f"{record.address}/32")
        return Sandbox(task_id=request.task_id, path=path, addresses=tuple(addresses))

    def _exit_of(self, request: SandboxRequest) -> tuple[str, str]:
        """Return the network of this node that leads a task to the outside, and its address there; empty if none."""
        network_id = request.default_network_id
        if network_id and self._sandboxes[network_id].exit_index:
            for link in request.overlays:
                for address in link.addresses if link.network_id == network_id else ():
                    if is_ipv4(address):
                        return network_id, address.partition("/")[0]
        return "", ""

    def _needs_link(self, request: SandboxRequest, exit_address: str) -> bool:
        """Tell whether a task needs a link to the ingress sandbox."""
        if request.host_network:
            return False
        # a network without address translation has no way in for ports of the host
        if request.default_network_id and not exit_address and any(port.published_port for port in request.host_ports):
            return True
        return request.outside or (
            bool(request.default_network_id) and not self._gateway_network(request, exit_address)
        )

    def _gateway_network(self, request: SandboxRequest, exit_address: str) -> str:
        """Return the network whose gateway is the default route; empty if that is the link to the sandbox."""
        network_id = request.default_network_id
        overlay = self._sandboxes[network_id].overlay if network_id else None
        if overlay is None or not overlay.has_host or overlay.has_own_exit:
            return network_id
        return network_id if exit_address else ""

    def _prefixes(self, request: SandboxRequest) -> dict[str, str]:
        """Return what the names of interfaces begin with, by network."""
        overlays = (self._sandboxes[link.network_id].overlay for link in request.overlays)
        prefixes = {each.network_id: each.interface_prefix for each in overlays if each is not None}
        return prefixes | {
            link.network_id: link.options.plugin.prefix for link in request.overlays if link.options.plugin
        }

    def _free_address(self) -> str:
        options = self._ingress.gateway_options
        subnet = options.address_range or self._ingress.gateway_network
        in_use = {options.gateway, *options.reserved, *(record.address for record in self.tasks.values())}
        address = next_address(subnet, in_use, self._last_address)
        if address is None:
            raise Unavailable(f"{subnet} has no free address for the task")
        self._last_address = address
        return address

    def _create(self, record: TaskRecord) -> int:
        """Create a namespace with its links; return its inode number."""
        request = record.request
        inode = self._files.create(request.task_id, self._ingress.host_netns)
        with self._opened(request.task_id) as inside:
            messages = [rtnetlink.set_up(rtnetlink.LOOPBACK_INDEX)]
            for link in request.overlays:
                messages += self._links.add(record, link, inside)
            if record.has_link:
                messages += self._add_egress_link(record, inside)
            self._open_exit(record)
            inside.links.execute([*messages, *self._default_routes(record, inside)])
        return inode

    @contextlib.contextmanager
    def _opened(self, task_id: str) -> Iterator[OpenNamespace]:
        """Yield a task's namespace with a routing socket inside.

        Links that are added meanwhile start without IPv6. Those that the container creates itself, such as the tunnel
        of a VPN, keep their default.
        """
        netns = self._files.descriptor(task_id)
        with contextlib.ExitStack() as stack:
            with namespace.entered(netns, self._ingress.host_netns):
                stack.enter_context(namespace.changed_sysctl("net/ipv6/conf/default/disable_ipv6", "1"))
                links = stack.enter_context(contextlib.closing(Socket(ROUTE)))
            yield OpenNamespace(netns, links)

    def _host_route(self, address: str) -> Message:
        """Return the host's route to a task's egress address."""
        ingress = self._ingress
        return rtnetlink.set_route(address, 32, ingress.host_link_index, ingress.addresses.sandbox_link_address)

    def _add_egress_link(self, record: TaskRecord, inside: OpenNamespace) -> list[Message]:
        """Link a namespace to the ingress sandbox; return the messages that configure its end."""
        ingress, address = self._ingress, record.address
        name = veth_name_of(record.request.task_id)
        interface = record.names[EGRESS]
        mtu_bytes = ingress.gateway_options.mtu_bytes or ingress.fitted_mtu_bytes(ingress.settings.task_mtu_bytes)
        options = record.request.outside_options
        mac, bridge_index = requested_mac(options) or rtnetlink.mac_of(address), ingress.sandbox_bridge_index
        ingress.sandbox_links.execute(
            [
                rtnetlink.delete_link(name),
                rtnetlink.add_veth(name, interface, inside.netns, mtu_bytes, mac, bridge_index),
                rtnetlink.isolate_port(name),
                rtnetlink.set_route(address, 32, bridge_index),
            ]
        )
        ingress.host_links.execute([self._host_route(address)])
        self._links.apply_options(options, interface, inside)
        index = inside.index_of(interface)
        return [
            rtnetlink.add_address(index, address, 32),
            *link_local(options, index),
            rtnetlink.set_up(index),
        ]

    def _open_exit(self, record: TaskRecord) -> None:
        """Lead replies from the outside to a task, if a network of this node leads there."""
        if not record.exit_address:
            return
        link = next(each for each in record.request.overlays if each.network_id == record.exit_network_id)
        mac = requested_mac(link.options) or mac_of_addresses(link.addresses) or bytes(6)
        index = self._sandboxes[record.exit_network_id].exit_index
        routes = (
            rtnetlink.set_route(record.exit_address, 32, index),
            vxlan.set_neighbour(index, record.exit_address, mac),
        )
        self._ingress.sandbox_links.execute(list(routes))
        self._ingress.host_links.execute([self._host_route(record.address)])

    def _default_routes(self, record: TaskRecord, inside: OpenNamespace) -> list[Message]:
        """Return what routes a namespace to the outside: by a network's gateway, or by the egress link."""
        messages: list[Message] = []
        default_network = self._gateway_network(record.request, record.exit_address)
        ipv6_network = record.request.ipv6_network_id or default_network
        for network_id, has_ipv4 in ((default_network, True), (ipv6_network, False)):
            if network_id:
                link = next(each for each in record.request.overlays if each.network_id == network_id)
                messages += self._gateway_routes(link, inside.index_of(record.names[network_id]), has_ipv4)
        if record.has_link:
            index, gateway = inside.index_of(record.names[EGRESS]), self._ingress.addresses.gateway_address
            if default_network:
                # replies to a published port must leave by the link that the request came in by
                with namespace.entered(inside.netns, self._ingress.host_netns):
                    for links in ("all", record.names[EGRESS]):
                        namespace.write_sysctl(f"net/ipv4/conf/{links}/rp_filter", "0")
                messages += [
                    policy_routing.set_onlink_route(None, gateway, index, EGRESS_TABLE),
                    policy_routing.add_source_rule(record.address, EGRESS_TABLE, EGRESS_PRIORITY),
                ]
            else:
                messages += [rtnetlink.set_route(gateway, 32, index), rtnetlink.set_default_route(index, gateway)]
                if record.complete:
                    # left over if the default route was a network's before
                    messages.append(policy_routing.delete_source_rule(record.address, EGRESS_TABLE, EGRESS_PRIORITY))
                messages += _replies_past_networks(record, gateway, index)
        return messages

    def _gateway_routes(self, link: OverlayLink, index: int, has_ipv4: bool) -> list[Message]:
        """Return the default route by a network's gateway, for IPv4 or for IPv6.

        There is none for IPv6 if it led nowhere: programs would wait before they try IPv4.
        """
        if link.options.plugin is not None:
            defaults = (route for route in link.options.plugin.routes if route.is_default)
            return plugin_routes((route for route in defaults if is_ipv4(route.destination) == has_ipv4), index)
        overlay = self._sandboxes[link.network_id].overlay
        if overlay is None:
            return []
        if routers := [each for each in gateways_near(overlay.routers, link.addresses) if is_ipv4(each) == has_ipv4]:
            return [rtnetlink.set_default_route(index, routers[0])]
        if not has_ipv4 and overlay.has_host and not forwards_ipv6():
            return []
        if overlay.is_routed:
            has_subnet = any(is_ipv4(subnet) == has_ipv4 for subnet in overlay.subnets)
            return [rtnetlink.set_route("0.0.0.0" if has_ipv4 else "::", 0, index)] if has_subnet else []  # noqa: S104
        near = gateways_near(overlay.gateways, link.addresses)
        return [rtnetlink.set_default_route(index, each) for each in near if is_ipv4(each) == has_ipv4]

    def _change(self, record: TaskRecord, request: SandboxRequest) -> None:
        """Change the networks and host ports of a running task."""
        before = {link.network_id: link for link in record.request.overlays}
        after = {link.network_id: link for link in request.overlays}
        changing = sorted(key for key in before.keys() | after.keys() if before.get(key) != after.get(key))
        exit_network_id, exit_address = self._exit_of(request)
        has_link = self._needs_link(request, exit_address)
        self._keep_own_route(record, has_link or bool(request.default_network_id))
        self._give_back(record, (link for key, link in before.items() if key in changing))
        if has_link != record.has_link or (has_link and request.outside_options != record.request.outside_options):
            changing.append(EGRESS)
        if (has_link or exit_address) and not record.address:
            record = replace(record, address=request.ingress_address or self._free_address())
        # the names of links that go are kept until they have gone
        names = interface_names(record.names, request, has_link, self._prefixes(request))
        record = replace(
            record,
            request=request,
            names=names,
            changing=tuple(changing),
            exit_network_id=exit_network_id,
            exit_address=exit_address,
        )
        self._records.write_task(record)
        self.tasks[request.task_id] = record
        self._change_links(record)

    def _keep_own_route(self, record: TaskRecord, needs_route: bool) -> None:
        """Refuse to replace a default route that was set inside a task. Raises Unavailable, in Docker's words."""
        had_route = record.request.host_network or record.has_link or bool(record.request.default_network_id)
        if needs_route and not had_route:
            channel = self.open_socket(record.request.task_id, ROUTE)
            try:
                if rtnetlink.has_default_route(channel):
                    raise Unavailable(
                        "failed to set gateway: file exists: the container has a default route of its own; remove it "
                        "first (ip route del default)"
                    )
            finally:
                channel.close()

    def _change_links(self, record: TaskRecord) -> None:
        request = record.request
        wanted = {link.network_id: link for link in request.overlays}
        has_link = self._needs_link(request, record.exit_address)
        if not request.host_network:
            with self._opened(request.task_id) as inside:
                old = (record.names[key] for key in record.changing if key in record.names)
                inside.links.execute([rtnetlink.delete_link(name) for name in old])
                for network_id in record.changing:
                    # the container may have renamed its end
                    self._links.delete_port(request.task_id, network_id)
                    if network_id in wanted:
                        inside.links.execute(self._links.add(record, wanted[network_id], inside))
                if EGRESS in record.changing and has_link:
                    inside.links.execute(self._add_egress_link(record, inside))
                kept = wanted.keys() | ({EGRESS} if has_link else set())
                record = replace(record, names={key: name for key, name in record.names.items() if key in kept})
                if record.address and not has_link and not record.exit_address:
                    self._delete_egress_routes(record)
                    record = replace(record, address="")
                self._open_exit(record)
                try:
                    inside.links.execute(self._default_routes(record, inside))
                except OSError as error:
                    # the container may have changed its interfaces itself
                    _log.warning("a task lost its way to the outside", task=request.task_id, reason=str(error))
        record = replace(record, changing=())
        self._records.write_task(record)
        self.tasks[request.task_id] = record

    def _give_back(self, record: TaskRecord, links: Iterable[OverlayLink]) -> None:
        """Return those of a task's links that belong to plugins to the host."""
        if borrowed := [link for link in links if link.options.plugin is not None]:
            with contextlib.suppress(FileNotFoundError), self._opened(record.request.task_id) as inside:
                for link in borrowed:
                    self._links.give_back(link, record.names[link.network_id], inside)

    def _remove(self, record: TaskRecord) -> None:
        request = record.request
        if not request.host_network:
            # the next daemon must not adopt a namespace that has lost its links
            self._records.write_task(replace(record, complete=False))
            self._give_back(record, request.overlays)
            # the address of a stopped task may belong to another one by now, and the routes with it
            others = (other for other in self.tasks.values() if other is not record)
            if record.address and all(other.address != record.address for other in others):
                self._delete_egress_routes(record)
            with contextlib.suppress(FileNotFoundError):
                self._links.delete_all(self._files.descriptor(request.task_id))
            self._files.remove(request.task_id)
        self._records.forget_task(request.task_id)

    def _delete_egress_routes(self, record: TaskRecord) -> None:
        ingress, address = self._ingress, record.address
        sandbox_address = ingress.addresses.sandbox_link_address
        ingress.host_links.execute([rtnetlink.delete_route(address, 32, ingress.host_link_index, sandbox_address)])
        ingress.sandbox_links.execute([rtnetlink.delete_route(address, 32, ingress.sandbox_bridge_index)])
        if record.exit_network_id in self._sandboxes:
            index, inner = self._sandboxes[record.exit_network_id].exit_index, record.exit_address
            ingress.sandbox_links.execute(
                [rtnetlink.delete_route(inner, 32, index), vxlan.delete_neighbour(index, inner)]
            )


def _replies_past_networks(record: TaskRecord, gateway: str, index: int) -> list[Message]:
    """Return what leads replies back to the routing mesh, even if a client's address is in one of a task's subnets.

    Other destinations are left to the main table, where the container may have routes of its own.
    """
    subnets = [address for link in record.request.overlays for address in link.addresses if is_ipv4(address)]
    if record.request.ingress_address is None or not subnets:
        return []
    rules = (policy_routing.add_source_rule(record.address, EGRESS_TABLE, EGRESS_PRIORITY, each) for each in subnets)
    return [policy_routing.set_onlink_route(None, gateway, index, EGRESS_TABLE), *rules]
