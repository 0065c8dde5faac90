"""The ingress sandbox: a network namespace through which all traffic between the host and containers passes.

    host namespace ── ingh-MARK ═══ eth0 ── ingress sandbox ── gw0 ═══ each container's namespace

The containers' gateway is an address of the host, as with Docker: what listens there on the host can be reached.

Every container that may talk to the outside has a link on the bridge `gw0`, so there is one way in for published ports
and one way out. Docker has its docker_gwbridge in the host's namespace instead. That fails where the host sets
bridge-nf-call-iptables=1, which other programs need: the kernel then bridges a translated packet from one port of the
bridge to another, past the isolation of these ports, and a container cannot reach a host port of its own node.

Every step creates what is missing and adopts what exists, so a daemon that was killed at any step picks up from there.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
from ipaddress import IPv4Network
from pathlib import Path

import structlog

from shoal.errors import InvalidArgument, Unavailable
from shoal.lib.files import make_private_directory
from shoal.model.base import replace
from shoal.model.netstate import GatewayNetwork
from shoal.network.ingress.port_rules import NodeAddresses
from shoal.network.ingress.wireguard_sandbox import WireGuardSandbox
from shoal.network.kernel import namespace, rtnetlink, underlay
from shoal.network.kernel.features import forwards_ipv6
from shoal.network.kernel.netlink import NETFILTER, ROUTE, Message, Socket
from shoal.network.records import NetworkRecords, NodeRecord
from shoal.network.settings import KernelNames, NetworkSettings
from shoal.network.subnets import by_preference, choose_subnet, contains, first_free, nth_address, read_docker_pools

_log = structlog.get_logger(__name__)

SANDBOX_SYSCTLS = (
    ("net/ipv4/ip_forward", "1"),
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "0"),
    ("net/ipv4/conf/all/send_redirects", "0"),
    ("net/ipv4/conf/default/send_redirects", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "1"),
    ("net/bridge/bridge-nf-call-iptables", "0"),
)
# all namespaces of a machine share one neighbour table, whose default of 1,024 entries is too small for many tasks
MIN_NEIGHBOURS = tuple(
    (f"net/{family}/neigh/default/gc_thresh{number}", minimum)
    for family in ("ipv4", "ipv6")
    for number, minimum in ((3, 65_536), (2, 49_152), (1, 8_192))
)
DOCKER_PROGRAM, DOCKER_CONFIGURATION = "dockerd", Path("/etc/docker/daemon.json")


def check_requirements(settings: NetworkSettings) -> None:
    """Raise Unavailable if something is missing, saying how to get it."""
    if os.geteuid() != 0:
        raise Unavailable("the node's network needs root: start shoald as root")
    if shutil.which(settings.nft_command) is None:
        raise Unavailable(f"{settings.nft_command} is not installed: install the package nftables")


class IngressSandbox:
    """The sandbox and its link to the host, with sockets into both namespaces.

    Attributes:
        host_netns, netns: descriptors of the daemon's namespace and of the sandbox.
        host_links, sandbox_links: routing sockets in each of them.
        host_rules, sandbox_rules: netfilter sockets in each of them.
        is_new: the sandbox did not exist, so containers that were linked to an earlier one have lost their link.
        gateway_options: what was asked for of the network through which containers reach the outside.
    """

    def __init__(
        self, netns_directory: Path, names: KernelNames, settings: NetworkSettings, records: NetworkRecords
    ) -> None:
        self.names = names
        self.settings = settings
        self._default_settings = settings
        self.gateway_options = GatewayNetwork()
        self._records = records
        self._directory = netns_directory
        self._path = netns_directory / f"ingress-{names.mark}"
        self.host_netns = -1
        self.netns = -1
        self.is_new = False
        self.wireguard = WireGuardSandbox(netns_directory / f"secret-{names.mark}")

    def underlay(self, is_encrypted: bool) -> Socket:
        """Return a routing socket of the namespace from which a VXLAN sends: the host's, or WireGuard's.

        Raises:
            Unavailable: there is no WireGuard link.
        """
        return self.wireguard.links if is_encrypted else self.host_links

    def start(self) -> None:
        """Create or adopt the sandbox and its link.

        Raises:
            Unavailable: no subnet is free, or the kernel refuses something.
        """
        make_private_directory(self._directory)
        self.host_netns = namespace.open_current()
        self.host_links = Socket(ROUTE)
        self.host_rules = Socket(NETFILTER)
        self.host_rules.enlarge_buffers()
        self._choose_subnets()
        try:
            self.wireguard.adopt(self.host_netns)
            self._open_sandbox()
            self._connect_to_host()
        except OSError as error:
            raise Unavailable(
                f"the kernel refuses a part of the node's network ({error}): it needs network namespaces, veth, "
                "bridge and nftables, and the daemon needs CAP_NET_ADMIN and CAP_SYS_ADMIN"
            ) from error

    def _choose_subnets(self) -> None:
        """Keep the subnets that this node had, unless a route of the host overlaps them by now.

        Raises:
            Unavailable: every subnet overlaps a route that is at least as narrow.
        """
        taken = self._routed_elsewhere()
        before = self._records.read_node() or NodeRecord(link_network="", gateway_network="")
        self._apply_gateway_options(before.gateway_options)
        pools = _docker_pools()
        link = choose_subnet(before.link_network, by_preference(self.settings.link_ranges, pools), taken)
        taken += [IPv4Network(link)] if link is not None else []
        remembered = "" if before.gateway_options.subnet else self.settings.remembered_gateway
        gateway = choose_subnet(
            before.gateway_network or remembered, by_preference(self._gateway_candidates(), pools), taken
        )
        if gateway is None and before.gateway_options.subnet:
            _log.warning(
                "a route of this host overlaps the subnet of docker_gwbridge: using another one",
                requested=before.gateway_options.subnet,
            )
            self._apply_gateway_options(GatewayNetwork())
            gateway = choose_subnet("", by_preference(self._gateway_candidates(), pools), taken)
        if link is None or gateway is None:
            setting = "link_ranges" if link is None else "gateway_ranges"
            raise Unavailable(f"a route of this host overlaps every subnet of the setting {setting}: add a free one")
        self.link_network = link
        if before.link_network not in ("", link):
            _log.warning("a route of this host overlaps the subnet of the node's link: using another one", link=link)
            self.host_links.execute([rtnetlink.delete_link(self.names.host_link)])
        # Running containers keep their addresses: the host has a route to each, which is narrower than any other.
        former = {before.gateway_network, *before.former_networks} - {gateway, ""}
        in_use = [record.address for record in self._records.read_tasks() if record.address]
        former = {each for each in former if any(contains(each, address) for address in in_use)}
        self._set_addresses(gateway, tuple(sorted(former)))
        is_adopted = (link, gateway) == (before.link_network, before.gateway_network)
        _log.info(
            "subnets of the node's network", link=link, gateway=gateway, adopted=is_adopted, former=sorted(former)
        )

    def _routed_elsewhere(self) -> list[IPv4Network]:
        """Return the destinations of the host's routes, without those of the node's own links."""
        own = {rtnetlink.link_index(self.host_links, self.names.host_link)} - {0}
        return rtnetlink.routed_networks(self.host_links, frozenset(own | self.network_links()))

    def network_links(self) -> set[int]:
        """Return the indexes of the host's links to its own networks. Earlier versions put them into no group."""
        prefixes = (self.names.open_links, self.names.internal_links)
        named = {index for index, name in socket.if_nameindex() if name.startswith(prefixes)}
        groups = frozenset({self.names.open_group, self.names.internal_group})
        return named | rtnetlink.links_in_groups(self.host_links, groups)

    def fitted_mtu_bytes(self, max_bytes: int) -> int:
        """Return the MTU for a new link by which containers reach the outside: no larger than the host's way there."""
        outside_bytes = underlay.outside_mtu_bytes(self.host_links, self._own_links)
        return min(max_bytes, max(outside_bytes, underlay.MIN_MTU_BYTES))

    def _own_links(self) -> set[int]:
        return {self.host_link_index, *self.network_links()}

    def _set_addresses(self, gateway_network: str, former: tuple[str, ...] = ()) -> None:
        link = self.link_network
        self.gateway_network = gateway_network
        self.addresses = NodeAddresses(
            host_link_address=nth_address(link, 1),
            sandbox_link_address=nth_address(link, 2),
            gateway_network=gateway_network,
            gateway_address=self.gateway_options.gateway or nth_address(gateway_network, 1),
        )
        self._records.write_node(
            NodeRecord(
                link_network=link,
                gateway_network=gateway_network,
                gateway_options=self.gateway_options,
                former_networks=former,
            )
        )

    def _gateway_route(self) -> Message:
        """Return the route to the whole gateway subnet; a Docker Engine avoids subnets with an on-link route only."""
        start, _, bits = self.gateway_network.partition("/")
        return rtnetlink.set_route(start, int(bits), self.host_link_index)

    def _apply_gateway_options(self, options: GatewayNetwork) -> None:
        defaults = self._default_settings
        self.gateway_options = options
        self.settings = replace(defaults, task_mtu_bytes=options.mtu_bytes or defaults.task_mtu_bytes)

    def _gateway_candidates(self) -> tuple[str, ...]:
        return (self.gateway_options.subnet,) if self.gateway_options.subnet else self.settings.gateway_ranges

    def change_gateway(self, options: GatewayNetwork) -> None:
        """Change the subnet and gateway for egress. No container may be using them.

        Raises:
            InvalidArgument: a route of the host overlaps the subnet.
        """
        before, old_gateway = self.gateway_options, self.addresses.gateway_address
        self._apply_gateway_options(options)
        chosen = first_free(self._gateway_candidates(), self._routed_elsewhere())
        if chosen is None:
            self._apply_gateway_options(before)
            raise InvalidArgument(f"a route of this host overlaps {options.subnet}: choose another --subnet")
        start, _, bits = self.gateway_network.partition("/")
        index = self.host_link_index
        self.host_links.execute(
            [rtnetlink.delete_route(start, int(bits), index), rtnetlink.delete_address(index, old_gateway, 32)]
        )
        self._set_addresses(chosen)
        self.host_links.execute(
            [rtnetlink.add_address(index, self.addresses.gateway_address, 32), self._gateway_route()]
        )
        _log.info("changed the subnet for egress", gateway_network=chosen, gateway=self.addresses.gateway_address)

    def keep_forwarding(self) -> None:
        """An update of the host may apply a file of sysctl.d that switches it off."""
        if self.settings.forwards_ipv4:
            namespace.write_sysctl("net/ipv4/ip_forward", "1")
        if self.settings.forwards_ipv6:
            self._forward_ipv6()

    def _open_sandbox(self) -> None:
        self.keep_forwarding()
        for setting, minimum in MIN_NEIGHBOURS:
            namespace.raise_sysctl(setting, minimum)
        if namespace.exists(self._path):
            self.netns = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        else:
            self.is_new = True
            self.netns = namespace.create(self._path, self.host_netns)
        with namespace.entered(self.netns, self.host_netns):
            for setting, value in SANDBOX_SYSCTLS:
                namespace.write_sysctl(setting, value)
            self.sandbox_links = Socket(ROUTE)
            self.sandbox_rules = Socket(NETFILTER)
            self.sandbox_rules.enlarge_buffers()

    def _forward_ipv6(self) -> None:
        """Let the host forward IPv6. Links that learn routes from routers go on with that, unlike by default."""
        if forwards_ipv6():
            return
        for _, name in socket.if_nameindex():
            setting = f"net/ipv6/conf/{name}/accept_ra"
            with contextlib.suppress(FileNotFoundError):
                if Path("/proc/sys", setting).read_text().strip() == "1":
                    namespace.write_sysctl(setting, "2")
        namespace.write_sysctl("net/ipv6/conf/all/forwarding", "1")

    def _connect_to_host(self) -> None:
        names = self.names
        has_both_ends = rtnetlink.link_index(self.sandbox_links, names.sandbox_link) and rtnetlink.link_index(
            self.host_links, names.host_link
        )
        if not has_both_ends:
            # the host's end of a deleted sandbox's link may linger for a moment, and would keep the name; the sandbox's
            # end may lead to another network namespace, in which the daemon ran before
            self.host_links.execute([rtnetlink.delete_link(names.host_link)])
            self.sandbox_links.execute([rtnetlink.delete_link(names.sandbox_link)])
            self.host_links.execute(
                [rtnetlink.add_veth(names.host_link, names.sandbox_link, self.netns, self.settings.link_mtu_bytes)]
            )
        bits = IPv4Network(self.link_network).prefixlen
        self.host_link_index = rtnetlink.link_index(self.host_links, names.host_link)
        namespace.write_sysctl(f"net/ipv6/conf/{names.host_link}/disable_ipv6", "1")
        # of a subnet that another program has taken since
        former = {each.partition("/")[0] for each in rtnetlink.addresses_of(self.host_links, self.host_link_index)}
        former -= {self.addresses.host_link_address, self.addresses.gateway_address}
        self.host_links.execute(
            [
                *(rtnetlink.delete_address(self.host_link_index, each, 32) for each in former),
                rtnetlink.add_address(self.host_link_index, self.addresses.host_link_address, bits),
                rtnetlink.add_address(self.host_link_index, self.addresses.gateway_address, 32),
                rtnetlink.set_up(self.host_link_index),
                self._gateway_route(),
            ]
        )
        # lets clients on the host reach published ports at 127.0.0.1; port_rules.py keeps such packets from outside
        # away
        namespace.write_sysctl(f"net/ipv4/conf/{names.host_link}/route_localnet", "1")
        gateway = self.settings.sandbox_gateway
        uplink = rtnetlink.link_index(self.sandbox_links, names.sandbox_link)
        self.sandbox_links.execute([rtnetlink.add_bridge(names.sandbox_bridge, rtnetlink.mac_of(gateway))])
        self.sandbox_bridge_index = rtnetlink.link_index(self.sandbox_links, names.sandbox_bridge)
        self.sandbox_links.execute(
            [
                rtnetlink.set_up(rtnetlink.LOOPBACK_INDEX),
                rtnetlink.add_address(uplink, self.addresses.sandbox_link_address, bits),
                rtnetlink.set_up(uplink),
                rtnetlink.set_default_route(uplink, self.addresses.host_link_address),
                rtnetlink.add_address(self.sandbox_bridge_index, gateway, 32),
                rtnetlink.set_up(self.sandbox_bridge_index),
            ]
        )
        with namespace.entered(self.netns, self.host_netns):
            # the sandbox answers for the host, whose address is the containers' gateway, and at once
            namespace.write_sysctl(f"net/ipv4/conf/{names.sandbox_bridge}/proxy_arp", "1")
            namespace.write_sysctl(f"net/ipv4/neigh/{names.sandbox_bridge}/proxy_delay", "0")

    def close(self) -> None:
        """Close the descriptors. The kernel keeps forwarding."""
        for name in ("host_links", "host_rules", "sandbox_links", "sandbox_rules"):
            channel = self.__dict__.pop(name, None)
            if channel is not None:
                channel.close()
        self.wireguard.close()
        for descriptor in (self.host_netns, self.netns):
            if descriptor >= 0:
                os.close(descriptor)
        self.host_netns = self.netns = -1

    def remove(self) -> None:
        """Delete links and namespaces. `close` has to be called afterwards."""
        self.host_links.execute([rtnetlink.delete_link(self.names.host_link)])
        self.wireguard.remove()
        namespace.remove(self._path)
        if self._directory.is_dir() and not any(self._directory.iterdir()):
            self._directory.rmdir()


def _docker_pools() -> tuple[str, ...]:
    """Return the address pools of this host's Docker Engine, none if it has no engine."""
    if shutil.which(DOCKER_PROGRAM) is None:
        return ()
    try:
        return read_docker_pools(DOCKER_CONFIGURATION.read_text("utf-8", "replace"))
    except OSError:
        return read_docker_pools("")
