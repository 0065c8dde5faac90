"""The settings of a node's network, and the names that its parts have in the kernel. Pure data.

All names contain a mark of the daemon, so that several daemons can share a network namespace.
"""

from __future__ import annotations

import base64
import hashlib
import re
from ipaddress import IPv6Address

from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.model.base import Struct
from shoal.model.netstate import WIREGUARD_PORT

MARK_LENGTH = 6
# what a mark, a prefix and the kernel's limit of 15 bytes leave
LINK_ID_LENGTH = 5
# of links, beyond the numbers that administrators use
FIRST_GROUP = 1 << 28


def gateway_ranges() -> tuple[str, ...]:
    """Return the subnets that Docker uses for its bridges, in its order.

    The first one makes 172.17.0.1 the address under which containers reach the host, as many files take for granted.
    """
    return (
        *(f"172.{second}.0.0/16" for second in range(17, 32)),
        *(f"192.168.{third}.0/20" for third in range(0, 256, 16)),
    )


class NetworkSettings(Struct):
    """Subnets are in CIDR notation. From a list, the first that overlaps no route of the host is taken and kept.

    Attributes:
        gateway_ranges: subnets for egress, and for tasks with host ports but no address in the mesh.
        remembered_gateway: the subnet for egress that this node had before, which it keeps if it is free.
        link_ranges: /30 subnets for the link between the host and the ingress sandbox.
        sandbox_gateway: the sandbox's own address on `gw0`, through which all tasks reach the outside.
        task_mtu_bytes: the largest of the tasks' links: 50 less than Ethernet's, as VXLAN adds so much.
        link_mtu_bytes: of the link between the host and the sandbox.
        mesh_network: has an address for each node in the routing mesh, by node number. The same on all nodes.
        wireguard_network: has an address for each node in the WireGuard mesh, by node number. The same on all
        nodes.
        wireguard_port: the UDP port on which this node listens. Other nodes learn it.
        wireguard_tool, wireguard_program: the programs `wg`, and `wireguard-go` for kernels without WireGuard.
        has_kernel_wireguard: False: behave as on a kernel without WireGuard.
        has_egress_hook: False: behave as on a kernel before 5.16 (see ingress/mesh.py).
        answers_ipv6: whether published ports answer on IPv6, through a process of their own.
        opens_firewall: whether the host's own firewall is changed to accept the containers' packets.
        firewall_file: the administrator's rules for containers, in nft's language. It need not exist.
        connects_neighbours: whether containers on the predefined bridge reach each other without links.
        forwards_ipv4: let the host forward IPv4, which containers need to reach other hosts.
        forwards_ipv6: also let the host forward IPv6. Otherwise that is left to its administrator.
        accepted_mark: value and mask of the firewall mark with which packets reach unpublished ports.
        node_number: this node's number, 0 if it has none yet and all backends are its own.
        nft_command: the program that loads whole rulesets.
    """

    gateway_ranges: tuple[str, ...] = gateway_ranges()
    remembered_gateway: str = ""
    link_ranges: tuple[str, ...] = tuple(
        f"{first}.{last}/30" for first in ("172.31.255", "10.255.255") for last in range(0, 256, 4)
    )
    sandbox_gateway: str = "169.254.1.1"
    task_mtu_bytes: int = 1450
    link_mtu_bytes: int = 1500
    mesh_network: str = "100.127.0.0/16"
    wireguard_network: str = "100.126.0.0/16"
    wireguard_port: int = WIREGUARD_PORT
    wireguard_tool: str = "wg"
    wireguard_program: str = "wireguard-go"
    has_kernel_wireguard: bool = True
    has_egress_hook: bool = True
    answers_ipv6: bool = True
    opens_firewall: bool = True
    firewall_file: str = "/etc/shoal/firewall.nft"
    connects_neighbours: bool = True
    forwards_ipv4: bool = True
    forwards_ipv6: bool = False
    accepted_mark: tuple[int, int] | None = None
    node_number: int = 0
    nft_command: str = "nft"


class KernelNames(Struct):
    """Names in the kernel: of interfaces, with up to 15 bytes, and of nftables tables."""

    mark: str
    host_link: str
    table: str
    sandbox_link: str = "eth0"
    sandbox_bridge: str = "gw0"
    mesh_link: str = "ing0"

    @property
    def mesh_table(self) -> str:
        """The tables of the routing mesh, in the sandbox."""
        return f"{self.table}_mesh"

    @property
    def path_table(self) -> str:
        """The host's table that exempts VXLAN packets from connection tracking."""
        return f"{self.table}_path"

    @property
    def entry_table(self) -> str:
        """The host's table with the administrator's rules, and the way in for IPv6."""
        return f"{self.table}_entry"

    @property
    def entry_address(self) -> str:
        """The address of this host to which requests to published ports on IPv6 are translated."""
        return str(IPv6Address(f"fd53:686f:{self.mark[:4]}:{self.mark[4:]}00::1"))

    @property
    def open_links(self) -> str:
        """What the names of this host's links to its own networks begin with."""
        return f"shl{self.mark}-"

    @property
    def internal_links(self) -> str:
        """The same for internal networks."""
        return f"shi{self.mark}-"

    @property
    def open_group(self) -> int:
        """The group of this host's links to its own networks, which may have names that users chose."""
        return FIRST_GROUP + 2 * int(self.mark, 16)

    @property
    def internal_group(self) -> int:
        """The same for internal networks."""
        return self.open_group + 1

    @property
    def vlan_group(self) -> int:
        """The group of VLAN interfaces that were created for networks."""
        return 2 * FIRST_GROUP + int(self.mark, 16)

    def network_link(self, network_id: str, is_internal: bool) -> str:
        """Return the name of this host's link to one of its own networks, whose id may be shortened."""
        digest = hashlib.sha256(network_id[:SHORT_ID_LENGTH].encode()).digest()
        short = base64.b32encode(digest).decode().lower()[:LINK_ID_LENGTH]
        return f"{self.internal_links if is_internal else self.open_links}{short}"

    @property
    def wireguard_link(self) -> str:
        """The WireGuard link of encrypted networks, in a namespace of its own."""
        return f"shwg-{self.mark}"


def kernel_names_of(daemon_id: str) -> KernelNames:
    """Return the names for a daemon. The mark is a hash, because the ids of daemons on one machine may begin alike."""
    mark = hashlib.sha256(daemon_id.encode()).hexdigest()[:MARK_LENGTH]
    return KernelNames(mark=mark, host_link=f"ingh-{mark}", table=f"shoal_{mark}")


def veth_name_of(task_id: str) -> str:
    """Return the name of the link that connects a task to a bridge."""
    return "v" + hashlib.sha256(task_id.encode()).hexdigest()[:12]


def is_veth_name(name: str) -> bool:
    """Tell whether a name is one of `veth_name_of`."""
    return re.fullmatch("v[0-9a-f]{12}", name) is not None
