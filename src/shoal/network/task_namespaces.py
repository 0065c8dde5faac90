"""The network namespaces of tasks: creates them with their links, addresses and routes, changes and removes them.

A task has a link to each of its overlay networks, the first one as eth0, and after these one to the ingress sandbox if
it may talk to the outside (egress) and no network of this node leads there (overlay/exits.py). All is done by raw
rtnetlink, which takes about 1 ms for a link instead of 19 with the program `ip`. A record on disk says what is being
made or changed, so that the next daemon can finish or undo it.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import structlog

from shoal.core.endpoint_options import INTERFACE_WORD
from shoal.core.networks import gateways_near
from shoal.errors import Unavailable
from shoal.model.base import replace
from shoal.model.netstate import LinkOptions, Overlay, OverlayLink, Sandbox, SandboxRequest
from shoal.network.firewall.routed_networks import RoutedNetworks
from shoal.network.ingress.port_state import Exit
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, policy_routing, rtnetlink, vlan, vxlan
from shoal.network.kernel.features import forwards_ipv6
from shoal.network.kernel.netlink import NETFILTER, ROUTE, Message, Socket
from shoal.network.namespace_files import NamespaceFiles
from shoal.network.overlay.sandboxes import OverlaySandboxes
from shoal.network.overlay.state import is_ipv4, mac_of_addresses
from shoal.network.records import EGRESS, NetworkRecords, TaskRecord
from shoal.network.settings import veth_name_of
from shoal.network.subnets import next_address

_log = structlog.get_logger(__name__)

INTERFACE_PREFIX = "eth"
SPARE_LINKS = ("spare0", "spare1")
# the routing table for what leaves by the egress link although the default route is another network's
EGRESS_TABLE, EGRESS_PRIORITY = 100, 100


class OpenNamespace(NamedTuple):
    """A task's namespace, and a routing socket inside."""

    netns: int
    links: Socket

    def index_of(self, name: str) -> int:
        """Return the index of a link, which the kernel has chosen."""
        return rtnetlink.link_index(self.links, name)

    def rename(self, name: str, new_name: str) -> None:
        """Rename a link that has just been created; delete it if that fails, because the name is taken."""
        try:
            self.links.execute([rtnetlink.rename_link(self.index_of(name), new_name)])
        except OSError:
            self.links.execute([rtnetlink.delete_link(name)])
            raise


class TaskNamespaces:
    """The tasks of this node that are attached to its network, by task id."""

    def __init__(
        self, directory: Path, ingress: IngressSandbox, records: NetworkRecords, sandboxes: OverlaySandboxes
    ) -> None:
        self._files = NamespaceFiles(directory)
        self._ingress = ingress
        self._records = records
        self._sandboxes = sandboxes
        self._last_address: str | None = None
        self.tasks: dict[str, TaskRecord] = {}

    def path_of(self, task_id: str) -> Path:
        """Return the file that a task's namespace is bound to."""
        return self._files.path_of(task_id)

    def adopt(self) -> None:
        """Take over the namespaces that an earlier daemon made, and remove incomplete ones."""
        for record in self._records.read_tasks():
            request = record.request
            if record.complete and self._is_intact(record):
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
        return (
            not self._ingress.is_new
            and all(self._sandboxes.exists(link.network_id) for link in request.overlays)
            and self._files.adopt(request.task_id, record.inode)
        )

    def resume_changes(self) -> None:
        """Finish what an earlier daemon began to change. The overlay networks must be up."""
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

    def routed(self, without: str = "") -> RoutedNetworks:
        """Return what other hosts reach at the addresses of containers. `without`: a task to leave out."""
        overlays = {network_id: self._sandboxes[network_id].overlay for network_id in self._sandboxes.ids()}
        routed = {each.network_id: each for each in overlays.values() if each is not None and each.routed_versions}
        ports = [
            (address.partition("/")[0], port.protocol, port.target_port)
            for task_id, record in (self.tasks.items() if routed else ())
            for link in record.request.overlays
            if link.network_id in routed and task_id != without
            for address in link.addresses
            if (4 if is_ipv4(address) else 6) in routed[link.network_id].routed_versions
            for port in record.request.host_ports
            # a port that was published on one address, such as 127.0.0.1, isn't meant for everyone
            if not port.host_address or ipaddress.ip_address(port.host_address).is_unspecified
        ]
        subnets = (
            subnet
            for overlay in routed.values()
            for subnet in overlay.subnets
            if (4 if is_ipv4(subnet) else 6) in overlay.routed_versions
        )
        return RoutedNetworks(subnets=tuple(sorted(subnets)), ports=tuple(sorted(ports)))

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
            names=_interface_names({}, request, has_link, self._prefixes(request)),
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
        record = self.tasks.pop(task_id, None)
        if record is not None:
            self._remove(record)

    def entrust(self, task_id: str, pid: int) -> None:
        """Let the main process of a task's container keep its namespace. Does nothing if that isn't possible."""
        record = self.tasks.get(task_id)
        if record is not None and not record.request.host_network:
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
        if record.has_link:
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
        if overlay is None or not overlay.has_host or 4 in overlay.routed_versions:
            return network_id
        return network_id if exit_address else ""

    def _prefixes(self, request: SandboxRequest) -> dict[str, str]:
        """Return what the names of interfaces begin with, by network."""
        overlays = (self._sandboxes[link.network_id].overlay for link in request.overlays)
        return {each.network_id: each.interface_prefix for each in overlays if each is not None}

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
                messages += self._add_link(record, link, inside)
            if record.has_link:
                messages += self._add_egress_link(record, inside)
            self._open_exit(record)
            inside.links.execute([*messages, *self._default_routes(record, inside)])
        return inode

    @contextlib.contextmanager
    def _opened(self, task_id: str) -> Iterator[OpenNamespace]:
        """Yield a task's namespace with a routing socket inside. New links there start without IPv6."""
        netns = self._files.descriptor(task_id)
        with namespace.entered(netns, self._ingress.host_netns):
            namespace.write_sysctl("net/ipv6/conf/default/disable_ipv6", "1")
            links = Socket(ROUTE)
        try:
            yield OpenNamespace(netns, links)
        finally:
            links.close()

    def _add_link(self, record: TaskRecord, link: OverlayLink, inside: OpenNamespace) -> list[Message]:
        """Link a namespace to an overlay network; return the messages that configure its end."""
        sandbox = self._sandboxes[link.network_id]
        interface = record.names[link.network_id]
        name, mac = veth_name_of(record.request.task_id), None
        if sandbox.overlay is not None and sandbox.overlay.parent:
            # The kernel refuses a name that a link of the host has, such as eth0, although the new link is elsewhere.
            self._add_macvlan(sandbox.overlay, link, name, inside)
            inside.rename(name, interface)
        else:
            mac = _mac_of(link.options) or mac_of_addresses(link.addresses)
            messages = [
                rtnetlink.delete_link(name),
                rtnetlink.add_veth(name, interface, inside.netns, sandbox.mtu_bytes, mac, sandbox.bridge_index),
                *([rtnetlink.isolate_port(name)] if sandbox.overlay and sandbox.overlay.is_isolating else ()),
            ]
            sandbox.links.execute(messages)
            if rtnetlink.link_index(sandbox.links, name) == inside.index_of(interface):
                # If both ends have the same index, the kernel may take a second to notice that the link is up, and IPv6
                # waits for that. Another pair uses up two indexes on one side.
                spare = rtnetlink.add_veth(SPARE_LINKS[0], SPARE_LINKS[1], sandbox.netns, sandbox.mtu_bytes)
                sandbox.links.execute([spare, rtnetlink.delete_link(SPARE_LINKS[0]), *messages])
        if not all(is_ipv4(address) for address in link.addresses):
            with namespace.entered(inside.netns, self._ingress.host_netns):
                namespace.write_sysctl(f"net/ipv6/conf/{interface}/disable_ipv6", "0")
        is_local = sandbox.overlay is not None and not sandbox.overlay.vni
        if is_local:
            self._announce(interface, inside)
        self._apply_options(link.options, interface, inside)
        index = inside.index_of(interface)
        split = (address.partition("/") for address in link.addresses)
        addresses = [rtnetlink.add_address(index, address, int(bits)) for address, _, bits in split]
        messages = [*addresses, *_link_local(link.options, index), rtnetlink.set_up(index)]
        if not (is_local and mac):
            return messages
        # The bridge drops the first announcement, as its port isn't up yet. Asking for the port brings its state up to
        # date, and setting the MAC repeats the announcement.
        inside.links.execute(messages)
        rtnetlink.link_index(sandbox.links, name)
        return [rtnetlink.set_mac(index, mac)]

    def _announce(self, interface: str, inside: OpenNamespace) -> None:
        """Let a link tell its neighbours when it comes up: the last owner of its address may have had another MAC."""
        with namespace.entered(inside.netns, self._ingress.host_netns):
            namespace.write_sysctl(f"net/ipv4/conf/{interface}/arp_notify", "1")
            namespace.write_sysctl(f"net/ipv6/conf/{interface}/ndisc_notify", "1")

    def _apply_options(self, options: LinkOptions, interface: str, inside: OpenNamespace) -> None:
        """Write the settings that were asked for, before the link is up. Raises InvalidArgument if one is refused."""
        if options.sysctls:
            with namespace.entered(inside.netns, self._ingress.host_netns):
                for path, value in options.sysctls:
                    namespace.write_requested_sysctl(path.replace(INTERFACE_WORD, interface), value)

    def _add_macvlan(self, overlay: Overlay, link: OverlayLink, name: str, inside: OpenNamespace) -> None:
        """Add a macvlan or ipvlan to a namespace. Raises Unavailable if there is no parent or the kernel refuses."""
        links = self._ingress.host_links
        # a VLAN that was created for the network is gone after a reboot
        parent_index = vlan.find_or_create(links, overlay.parent, self._ingress.names.vlan_group)
        if not parent_index:
            raise Unavailable(f"network {overlay.name}: this node has no link {overlay.parent} any more")
        mac = _mac_of(link.options) or mac_of_addresses(link.addresses)
        kind = "ipvlan" if overlay.flag else "macvlan"
        if overlay.flag:
            message = rtnetlink.add_ipvlan(
                name, parent_index, overlay.mode, overlay.flag, inside.netns, overlay.mtu_bytes
            )
        else:
            message = rtnetlink.add_macvlan(name, parent_index, overlay.mode, inside.netns, mac, overlay.mtu_bytes)
        try:
            links.execute([message])
        except OSError as error:
            raise Unavailable(
                f"network {overlay.name}: the kernel refuses an interface of the kind {kind} on {overlay.parent} "
                f"({error}): it needs the module {kind}, and a parent that is not part of a bridge"
            ) from error

    def _host_route(self, address: str) -> Message:
        """Return the host's route to a task's egress address."""
        ingress = self._ingress
        return rtnetlink.set_route(address, 32, ingress.host_link_index, ingress.addresses.sandbox_link_address)

    def _add_egress_link(self, record: TaskRecord, inside: OpenNamespace) -> list[Message]:
        """Link a namespace to the ingress sandbox; return the messages that configure its end."""
        ingress, address = self._ingress, record.address
        name = veth_name_of(record.request.task_id)
        interface, mtu_bytes = record.names[EGRESS], ingress.settings.task_mtu_bytes
        options = record.request.outside_options
        mac, bridge_index = _mac_of(options) or rtnetlink.mac_of(address), ingress.sandbox_bridge_index
        ingress.sandbox_links.execute(
            [
                rtnetlink.delete_link(name),
                rtnetlink.add_veth(name, interface, inside.netns, mtu_bytes, mac, bridge_index),
                rtnetlink.isolate_port(name),
                rtnetlink.set_route(address, 32, bridge_index),
            ]
        )
        ingress.host_links.execute([self._host_route(address)])
        self._apply_options(options, interface, inside)
        index = inside.index_of(interface)
        return [
            rtnetlink.add_address(index, address, 32),
            *_link_local(options, index),
            rtnetlink.set_up(index),
        ]

    def _open_exit(self, record: TaskRecord) -> None:
        """Lead replies from the outside to a task, if a network of this node leads there."""
        if not record.exit_address:
            return
        link = next(each for each in record.request.overlays if each.network_id == record.exit_network_id)
        mac = _mac_of(link.options) or mac_of_addresses(link.addresses) or bytes(6)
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
        return messages

    def _gateway_routes(self, link: OverlayLink, index: int, has_ipv4: bool) -> list[Message]:
        """Return the default route by a network's gateway, for IPv4 or for IPv6.

        There is none for IPv6 if it led nowhere: programs would wait before they try IPv4.
        """
        overlay = self._sandboxes[link.network_id].overlay
        if overlay is None or (not has_ipv4 and overlay.has_host and not forwards_ipv6()):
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
        if has_link != record.has_link or (has_link and request.outside_options != record.request.outside_options):
            changing.append(EGRESS)
        if (has_link or exit_address) and not record.address:
            record = replace(record, address=request.ingress_address or self._free_address())
        # the names of links that go are kept until they have gone
        names = _interface_names(record.names, request, has_link, self._prefixes(request))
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
                    if network_id in wanted:
                        inside.links.execute(self._add_link(record, wanted[network_id], inside))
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

    def _remove(self, record: TaskRecord) -> None:
        request = record.request
        if not request.host_network:
            # the address of a stopped task may belong to another one by now, and the routes with it
            if record.address and all(other.address != record.address for other in self.tasks.values()):
                self._delete_egress_routes(record)
            # the kernel deletes the links with the namespace, many at once; deleting them here would take 30 ms each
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


def _mac_of(options: LinkOptions) -> bytes | None:
    """Return the requested MAC, None if there is none."""
    return bytes.fromhex(options.mac_address.replace(":", "")) if options.mac_address else None


def _link_local(options: LinkOptions, index: int) -> list[Message]:
    """Return what gives a link its requested link-local addresses."""
    return [
        rtnetlink.add_address(index, address, 16 if is_ipv4(address) else 64)
        for address in options.link_local_addresses
    ]


def _interface_names(
    current: dict[str, str], request: SandboxRequest, has_egress: bool, prefixes: dict[str, str]
) -> dict[str, str]:
    """Return the interface name for each network: the current one, else the requested one, else the next free one.

    That is ethN, or another prefix with a number.
    """
    wanted = {link.network_id: link.options.interface for link in request.overlays}
    for key, name in wanted.items():
        if name and key not in current and name in current.values():
            raise Unavailable(f'error renaming interface to "{name}": file exists: the container has it already')
    if has_egress:
        wanted[EGRESS] = request.outside_options.interface
    names = dict(current)
    taken = {*current.values(), *wanted.values()}
    for key, name in wanted.items():
        if key not in current:
            prefix = prefixes.get(key) or INTERFACE_PREFIX
            free = (made for made in (f"{prefix}{number}" for number in itertools.count()) if made not in taken)
            names[key] = name or next(free)
            taken.add(names[key])
    return names
