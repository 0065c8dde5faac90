"""The namespaces of overlay networks: each has a bridge for the tasks on this node, and a VXLAN to those on others.

    a container's namespace ═══ br0 ── vxlan0 ══ UDP from the host's namespace, or from WireGuard's ══ other nodes

Nothing is learnt and nothing is flooded: the forwarding table and the neighbour entries name every task on another
node, and frames for anyone else are dropped. The namespace of a macvlan network is empty, as its containers have links
on the host's. One exists while a task on this node uses the network.

Every step creates what is missing and adopts what exists, so a daemon that was killed at any step picks up from there.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Collection, Mapping
from pathlib import Path

import structlog

from shoal.errors import Unavailable
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.model.base import Struct, replace
from shoal.model.netstate import Overlay
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, nft, rtnetlink, underlay, vxlan
from shoal.network.kernel.netlink import ROUTE, Message, Socket, attributes
from shoal.network.overlay import exits, host_links
from shoal.network.overlay_state import RemoteTask, is_ipv4, mac_of_addresses
from shoal.network.records import NetworkRecords, VxlanRecord

_log = structlog.get_logger(__name__)

PREFIX = "network-"
BRIDGE, VXLAN = "br0", "vxlan0"
SEGMENTS_TABLE = "shoal_segments"
MESSAGES_PER_SEND = 600
SANDBOX_SYSCTLS = (
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv6/conf/all/forwarding", "0"),
    ("net/ipv4/conf/default/rp_filter", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "1"),
    ("net/ipv6/conf/default/addr_gen_mode", "1"),
    ("net/bridge/bridge-nf-call-iptables", "0"),
    ("net/bridge/bridge-nf-call-ip6tables", "0"),
)


class VxlanConfig(Struct):
    """How a network's VXLAN is made; a change of any field needs a new link.

    `vni` 0: the network is this node's alone and has none. `local`: the source address, None to follow the route.
    `is_encrypted`: it sends from the namespace of the WireGuard link, from which nothing else leads out.
    """

    vni: int
    port: int
    local: str | None
    mtu_bytes: int
    is_encrypted: bool = False


class OverlaySandbox:
    """One network's namespace: its descriptor, a routing socket inside, and the entries of its VXLAN."""

    def __init__(self, path: Path, netns: int, links: Socket) -> None:
        self.path = path
        self.netns = netns
        self.links = links
        self.config: VxlanConfig | None = None
        self.overlay: Overlay | None = None
        self.segments_limit_bytes = 0
        self.bridge_index = 0
        self.vxlan_index = 0
        # of the ingress sandbox's link to the network, 0 if it has none
        self.exit_index = 0
        self.remote_tasks: dict[bytes, RemoteTask] = {}

    @property
    def mtu_bytes(self) -> int:
        """The MTU of all links of the network."""
        return self.config.mtu_bytes if self.config is not None else 0

    def close(self) -> None:
        """Close the descriptors."""
        self.links.close()
        os.close(self.netns)


class OverlaySandboxes:
    """The namespaces of this node's overlay networks, by network id."""

    def __init__(self, directory: Path, ingress: IngressSandbox, records: NetworkRecords) -> None:
        self._directory = directory
        self._ingress = ingress
        self._records = records
        self._open: dict[str, OverlaySandbox] = {}

    def __contains__(self, network_id: str) -> bool:
        return network_id in self._open

    def __getitem__(self, network_id: str) -> OverlaySandbox:
        return self._open[network_id]

    def ids(self) -> tuple[str, ...]:
        """Return the networks that have a namespace."""
        return tuple(self._open)

    def path_of(self, network_id: str) -> Path:
        """Return the file that a network's namespace is bound to."""
        return self._directory / f"{PREFIX}{network_id[:SHORT_ID_LENGTH]}"

    def exists(self, network_id: str) -> bool:
        """Tell whether a network has a namespace, made by this daemon or by an earlier one."""
        return network_id in self._open or namespace.exists(self.path_of(network_id))

    def adopt(self, network_ids: Collection[str]) -> None:
        """Open the namespaces of these networks that an earlier daemon left, and delete all others."""
        wanted = {self.path_of(network_id): network_id for network_id in network_ids}
        for path in sorted(self._directory.glob(f"{PREFIX}*")):
            if path not in wanted:
                _log.info("removing the namespace of a network without tasks", path=path.name)
                self._delete(path)
        for path, network_id in wanted.items():
            if namespace.exists(path):
                sandbox = self._open_sandbox(network_id, path)
                record = self._records.read_vxlan(network_id)
                if record is not None:
                    sandbox.config = VxlanConfig(
                        vni=record.vni,
                        port=record.port,
                        local=record.local or None,
                        mtu_bytes=record.mtu_bytes,
                        is_encrypted=record.is_encrypted,
                    )

    def create(self, overlay: Overlay, config: VxlanConfig) -> OverlaySandbox:
        """Create a network's namespace with its links, or complete what exists. Existing links keep their MTU.

        Raises:
            Unavailable: another VXLAN has the identifier, or another program the port.
        """
        network_id = overlay.network_id
        sandbox = self._open.get(network_id)
        if sandbox is None:
            path = self.path_of(network_id)
            if not namespace.exists(path):
                os.close(namespace.create(path, self._ingress.host_netns))
            sandbox = self._open_sandbox(network_id, path)
        if sandbox.config is not None:
            config = replace(config, mtu_bytes=sandbox.config.mtu_bytes)
        sandbox.overlay = overlay
        needs_bridge = overlay.has_bridge and not sandbox.bridge_index
        if sandbox.config != config or needs_bridge or (config.vni and not sandbox.vxlan_index):
            self._build(overlay, sandbox, config)
        if overlay.has_host:
            bridge = sandbox.bridge_index
            has_gateway = host_links.connect(self._ingress, overlay, sandbox.links, bridge, sandbox.mtu_bytes)
            sandbox.exit_index = exits.connect(
                self._ingress, overlay, sandbox.links, sandbox.netns, bridge, sandbox.mtu_bytes, has_gateway
            )
        return sandbox

    def limit_segments(self, network_id: str, packet_bytes: int) -> None:
        """Keep TCP packets to and from other nodes to a size below the network's MTU. A failure is only logged."""
        sandbox = self._open[network_id]
        if sandbox.segments_limit_bytes == packet_bytes:
            return
        sandbox.segments_limit_bytes = packet_bytes
        rules = "".join(
            f'    {side} "{VXLAN}" ether type {family} {nft.HANDSHAKE} {nft.LIMIT_SEGMENTS} {packet_bytes - headers}\n'
            for side in ("iifname", "oifname")
            for family, headers in (("ip", underlay.IPV4_TCP_BYTES), ("ip6", underlay.IPV6_TCP_BYTES))
        )
        chain = f"  chain forward {{\n    type filter hook forward priority 0; policy accept;\n{rules}  }}\n"
        try:
            with namespace.entered(sandbox.netns, self._ingress.host_netns):
                nft.load(self._ingress.settings.nft_command, nft.replace_table("bridge", SEGMENTS_TABLE, chain))
        except Unavailable as error:
            _log.warning("large packets of a network may be sent in fragments", network=network_id, reason=str(error))

    def _open_sandbox(self, network_id: str, path: Path) -> OverlaySandbox:
        netns = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            with namespace.entered(netns, self._ingress.host_netns):
                for setting, value in SANDBOX_SYSCTLS:
                    namespace.write_sysctl(setting, value)
                links = Socket(ROUTE)
        except BaseException:
            os.close(netns)
            raise
        links.enlarge_buffers()
        sandbox = self._open[network_id] = OverlaySandbox(path, netns, links)
        sandbox.bridge_index = rtnetlink.link_index(links, BRIDGE)
        sandbox.vxlan_index = rtnetlink.link_index(links, VXLAN)
        sandbox.remote_tasks = _read_remote_tasks(sandbox)
        return sandbox

    def _build(self, overlay: Overlay, sandbox: OverlaySandbox, config: VxlanConfig) -> None:
        if not overlay.has_bridge:
            sandbox.config = config
            return
        has_ipv6 = any(not is_ipv4(subnet) for subnet in overlay.subnets)
        self._build_bridge(overlay, sandbox, config.mtu_bytes, has_ipv6)
        if sandbox.vxlan_index:
            sandbox.links.execute([rtnetlink.delete_link(VXLAN)])
            sandbox.vxlan_index, sandbox.remote_tasks = 0, {}
        self._records.write_vxlan(
            VxlanRecord(
                network_id=overlay.network_id,
                vni=config.vni,
                port=config.port,
                local=config.local or "",
                mtu_bytes=config.mtu_bytes,
                is_encrypted=config.is_encrypted,
            )
        )
        if config.vni:
            link = vxlan.add_vxlan(
                VXLAN,
                config.vni,
                config.port,
                sandbox.netns,
                config.mtu_bytes,
                config.local,
                proxy=True,
                bridge_index=sandbox.bridge_index,
            )
            vxlan.create(self._ingress.underlay(config.is_encrypted), link, config.vni, config.port)
            sandbox.vxlan_index = rtnetlink.link_index(sandbox.links, VXLAN)
            if has_ipv6:
                self._enable_ipv6(sandbox, VXLAN)
        sandbox.config = config

    def _build_bridge(self, overlay: Overlay, sandbox: OverlaySandbox, mtu_bytes: int, has_ipv6: bool) -> None:
        if not sandbox.bridge_index:
            mac = mac_of_addresses(overlay.gateways) or rtnetlink.mac_of("0.0.0.0")  # noqa: S104
            sandbox.links.execute(
                [rtnetlink.set_up(rtnetlink.LOOPBACK_INDEX), rtnetlink.add_bridge(BRIDGE, mac, mtu_bytes)]
            )
            sandbox.bridge_index = rtnetlink.link_index(sandbox.links, BRIDGE)
        if has_ipv6:
            self._enable_ipv6(sandbox, BRIDGE)
        addresses = [
            rtnetlink.add_address(sandbox.bridge_index, gateway, int(subnet.partition("/")[2]))
            for gateway, subnet in zip(overlay.gateways, overlay.subnets, strict=False)
            if gateway and not overlay.has_host
        ]
        sandbox.links.execute([*addresses, rtnetlink.set_up(sandbox.bridge_index)])

    def _enable_ipv6(self, sandbox: OverlaySandbox, link: str) -> None:
        # without IPv6 on the link, the kernel refuses permanent IPv6 neighbours
        with namespace.entered(sandbox.netns, self._ingress.host_netns):
            namespace.write_sysctl(f"net/ipv6/conf/{link}/disable_ipv6", "0")

    def set_remote_tasks(self, network_id: str, removed: Collection[bytes], wanted: Mapping[bytes, RemoteTask]) -> int:
        """Update the VXLAN's entries for tasks on other nodes; return the number of messages that took.

        Args:
            network_id: of the network.
            removed: MACs to forget, except for those in `wanted`.
            wanted: tasks to add or change, by MAC. Others stay.
        """
        sandbox = self._open[network_id]
        index, known = sandbox.vxlan_index, sandbox.remote_tasks
        messages: list[Message] = []
        for mac in removed:
            old = known.get(mac)
            if old is not None and mac not in wanted:
                messages += _delete_entries(index, old)
        changed = [task for mac, task in wanted.items() if known.get(mac) != task]
        for task in changed:
            old = known.get(task.mac)
            if old is not None:
                lost = set(old.addresses) - set(task.addresses)
                messages += [vxlan.delete_neighbour(index, address) for address in lost]
            messages.append(vxlan.set_fdb_host(index, task.mac, task.host))
            messages.append(vxlan.set_fdb_port(index, task.mac))
            messages += [vxlan.set_neighbour(index, address, task.mac) for address in task.addresses]
        for first in range(0, len(messages), MESSAGES_PER_SEND):
            sandbox.links.execute(messages[first : first + MESSAGES_PER_SEND])
        for mac in removed:
            if mac not in wanted:
                known.pop(mac, None)
        known.update({task.mac: task for task in changed})
        return len(messages)

    def remove(self, network_id: str) -> None:
        """Delete a network's namespace."""
        sandbox = self._open.pop(network_id)
        sandbox.close()
        self._delete(sandbox.path)
        self._records.forget_vxlan(network_id)

    def _delete(self, path: Path) -> None:
        host_links.disconnect(self._ingress, path.name.removeprefix(PREFIX))
        if namespace.exists(path):
            # the kernel ends the namespace some time later, but the VXLAN's identifier must be free at once, and so
            # must the names of links in other namespaces
            netns = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                with namespace.entered(netns, self._ingress.host_netns):
                    links = Socket(ROUTE)
                try:
                    ends = (VXLAN, host_links.INNER_LINK, exits.INNER_LINK)
                    links.execute([rtnetlink.delete_link(name) for name in ends])
                finally:
                    links.close()
            finally:
                os.close(netns)
        namespace.remove(path)

    def close(self) -> None:
        """Close the descriptors. The kernel keeps forwarding."""
        for sandbox in self._open.values():
            sandbox.close()
        self._open.clear()


def _delete_entries(index: int, task: RemoteTask) -> list[Message]:
    return [
        *(vxlan.delete_neighbour(index, address) for address in task.addresses),
        vxlan.delete_fdb_port(index, task.mac),
        vxlan.delete_fdb_host(index, task.mac),
    ]


def _read_remote_tasks(sandbox: OverlaySandbox) -> dict[bytes, RemoteTask]:
    """Return the tasks that the VXLAN has entries for, without their hosts, so that all count as changed."""
    if not sandbox.vxlan_index:
        return {}
    addresses: dict[bytes, list[str]] = {}
    for family in (socket.AF_BRIDGE, socket.AF_INET, socket.AF_INET6):
        for body in sandbox.links.dump(vxlan.GETNEIGHBOUR, struct.pack("=BBHiHBB", family, 0, 0, 0, 0, 0, 0)):
            kind, _, _, index, state, _, _ = struct.unpack_from("=BBHiHBB", body)
            values = dict(attributes(body[12:]))
            mac = values.get(vxlan.NEIGHBOUR_ADDRESS, b"")
            if index != sandbox.vxlan_index or len(mac) != 6:
                continue
            if kind == socket.AF_BRIDGE:
                if vxlan.NEIGHBOUR_DESTINATION in values or state & vxlan.STATE_STATIC:
                    addresses.setdefault(mac, [])
            elif state & vxlan.STATE_PERMANENT:
                packed = values[vxlan.NEIGHBOUR_DESTINATION]
                addresses.setdefault(mac, []).append(socket.inet_ntop(kind, packed))
    return {mac: RemoteTask(mac=mac, addresses=tuple(found), host="") for mac, found in addresses.items()}
