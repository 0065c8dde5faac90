"""The links between a task's namespace and its networks: ports of bridges, macvlans, ipvlans, and those of plugins.

Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from typing import NamedTuple

import structlog

from shoal.core.networks.endpoint_options import INTERFACE_WORD
from shoal.errors import Unavailable
from shoal.model.netstate import LinkOptions, Overlay, OverlayLink, PluginLink, PluginRoute, SandboxRequest
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, rtnetlink, vlan
from shoal.network.kernel.link_removal import delete_links
from shoal.network.kernel.netlink import Message, Socket
from shoal.network.overlay.sandboxes import OverlaySandboxes
from shoal.network.overlay_state import is_ipv4, mac_of_addresses
from shoal.network.records import EGRESS, TaskRecord
from shoal.network.settings import is_veth_name, veth_name_of

_log = structlog.get_logger(__name__)

INTERFACE_PREFIX = "eth"
SPARE_LINKS = ("spare0", "spare1")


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


class TaskLinks:
    """Makes the links, and deletes them.

    They can't be left to go with their namespace: a socket with unsent data keeps that for minutes, and its link would
    answer for the next owner of its address.
    """

    def __init__(self, ingress: IngressSandbox, sandboxes: OverlaySandboxes) -> None:
        self._ingress = ingress
        self._sandboxes = sandboxes

    def add(self, record: TaskRecord, link: OverlayLink, inside: OpenNamespace) -> list[Message]:
        """Link a namespace to an overlay network; return the messages that configure its end."""
        sandbox = self._sandboxes[link.network_id]
        interface = record.names[link.network_id]
        name, mac = veth_name_of(record.request.task_id), None
        plugin = link.options.plugin
        if plugin is not None:
            if not plugin.host_interface:
                return []
            self._borrow(plugin, interface, requested_mac(link.options), inside)
        elif sandbox.overlay is not None and sandbox.overlay.parent:
            # The kernel refuses a name that a link of the host has, such as eth0, although the new link is elsewhere.
            self._add_macvlan(sandbox.overlay, link, name, inside)
            inside.rename(name, interface)
        else:
            mac = requested_mac(link.options) or mac_of_addresses(link.addresses)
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
        self.apply_options(link.options, interface, inside)
        index = inside.index_of(interface)
        split = (address.partition("/") for address in link.addresses)
        addresses = [rtnetlink.add_address(index, address, int(bits)) for address, _, bits in split]
        messages = [*addresses, *link_local(link.options, index), rtnetlink.set_up(index)]
        if plugin is not None:
            messages += plugin_routes((route for route in plugin.routes if not route.is_default), index)
        if not (is_local and mac):
            return messages
        # The bridge drops the first announcement, as its port isn't up yet. Asking for the port brings its state up to
        # date, and setting the MAC repeats the announcement.
        inside.links.execute(messages)
        rtnetlink.link_index(sandbox.links, name)
        return [rtnetlink.set_mac(index, mac)]

    def _borrow(self, plugin: PluginLink, interface: str, mac: bytes | None, inside: OpenNamespace) -> None:
        """Move a plugin's link from the host into a namespace. Raises Unavailable if there is none."""
        index = rtnetlink.link_index(self._ingress.host_links, plugin.host_interface)
        if not index:
            raise Unavailable(f"the network's plugin has named the link {plugin.host_interface}, which doesn't exist")
        self._ingress.host_links.execute([rtnetlink.move_link(index, inside.netns, interface)])
        if mac is not None:
            inside.links.execute([rtnetlink.set_mac(inside.index_of(interface), mac)])

    def give_back(self, link: OverlayLink, interface: str, inside: OpenNamespace) -> None:
        """Return a plugin's link to the host under its old name: it may be hardware, or the plugin may look for it."""
        plugin = link.options.plugin
        if plugin is not None and plugin.host_interface and (index := inside.index_of(interface)):
            try:
                inside.links.execute([rtnetlink.move_link(index, self._ingress.host_netns, plugin.host_interface)])
            except OSError as error:
                _log.warning("a plugin's link was not returned", link=plugin.host_interface, reason=str(error))

    def delete_all(self, netns: int) -> None:
        """Take a task's namespace off all networks, whatever its container has renamed."""
        delete_links(netns, self._ingress.host_netns, lambda link: link.leads_outside)

    def delete_port(self, task_id: str, network_id: str) -> None:
        """Take a task off a network's bridge, if it is on one."""
        message = rtnetlink.delete_link(veth_name_of(task_id))
        if network_id == EGRESS:
            self._ingress.sandbox_links.execute([message])
        elif network_id in self._sandboxes:
            self._sandboxes[network_id].links.execute([message])

    def delete_stray_ports(self, task_ids: Iterable[str]) -> None:
        """Take all other tasks off the bridges. Nothing else leads to a namespace whose last process has ended."""
        kept = set(map(veth_name_of, task_ids))
        for netns in (self._ingress.netns, *(self._sandboxes[each].netns for each in self._sandboxes.ids())):
            delete_links(
                netns, self._ingress.host_netns, lambda link: is_veth_name(link.name) and link.name not in kept
            )

    def has_only_ports(self, request: SandboxRequest) -> bool:
        """Tell whether all links of a task end at a bridge, so that they can be deleted from there."""
        overlays = (self._sandboxes[link.network_id].overlay for link in request.overlays)
        return all(overlay is not None and overlay.has_bridge for overlay in overlays)

    def _announce(self, interface: str, inside: OpenNamespace) -> None:
        """Let a link tell its neighbours when it comes up: the last owner of its address may have had another MAC."""
        with namespace.entered(inside.netns, self._ingress.host_netns):
            namespace.write_sysctl(f"net/ipv4/conf/{interface}/arp_notify", "1")
            namespace.write_sysctl(f"net/ipv6/conf/{interface}/ndisc_notify", "1")

    def apply_options(self, options: LinkOptions, interface: str, inside: OpenNamespace) -> None:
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
        mac = requested_mac(link.options) or mac_of_addresses(link.addresses)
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


def plugin_routes(routes: Iterable[PluginRoute], index: int) -> list[Message]:
    """Return what adds routes to a link. Direct ones come first, as they may lead to the others' gateways."""
    messages = []
    for route in sorted(routes, key=lambda route: bool(route.next_hop)):
        address, _, bits = route.destination.partition("/")
        messages.append(rtnetlink.set_route(address, int(bits), index, route.next_hop or None))
    return messages


def requested_mac(options: LinkOptions) -> bytes | None:
    """Return the requested MAC, None if there is none."""
    return bytes.fromhex(options.mac_address.replace(":", "")) if options.mac_address else None


def link_local(options: LinkOptions, index: int) -> list[Message]:
    """Return what gives a link its requested link-local addresses."""
    return [
        rtnetlink.add_address(index, address, 16 if is_ipv4(address) else 64)
        for address in options.link_local_addresses
    ]


def interface_names(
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
