"""The desired network state of a node: a pure function of the store, sent over the session.

Addresses are plain text without a mask unless described as CIDR; in lists, IPv4 comes before IPv6.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.routes import GatewayChange

# UDP; shoald can use another one
WIREGUARD_PORT = 51820
# as in Docker
DEFAULT_FIRST_VNI = 4096


class Backend(Struct):
    """A task with an address in the routing mesh; `node_number` identifies its node."""

    task_id: str
    address: str
    node_number: int
    # only in `IngressPort.other_backends`
    target_port: int = 0
    # only in `IngressState.endpoints`: another task is the primary, so connections to this one are closed
    is_displaced: bool = False


class IngressPort(Struct):
    """A port on which every node answers (`protocol` tcp, udp or sctp), and the running tasks behind it.

    `affinity`: random (round robin), source (a client address stays with one task) or prefer-local. `policy`: cluster
    (every node answers) or local (only nodes with such tasks, and only with their own). `host_addresses`: the only
    addresses of the nodes on which it answers, if any are named. `other_backends`: tasks of revisions with another
    target port. `prefers_near`: each node leaves out the tasks that are much further away than others.
    """

    protocol: str
    published_port: int
    target_port: int
    service_id: str
    backends: tuple[Backend, ...] = ()
    affinity: str = "random"
    policy: str = "cluster"
    host_addresses: tuple[str, ...] = ()
    other_backends: tuple[Backend, ...] = ()
    prefers_near: bool = False


class IngressState(Struct):
    """The complete routing mesh at `version` (a raft index).

    `endpoints`: every task with an address in the mesh and a node, even if it gets no new traffic: connections to a
    task that is being stopped survive. `encrypted`: traffic between nodes goes through WireGuard only.
    `limited_ports`: a leader of 0.9 puts those with `host_addresses` here.
    `cut_off_tasks`: those of any network that a broken path cuts off from another service. A higher number is worse.
    """

    version: int = 0
    ports: tuple[IngressPort, ...] = ()
    endpoints: tuple[Backend, ...] = ()
    encrypted: bool = False
    limited_ports: tuple[IngressPort, ...] = ()
    cut_off_tasks: dict[str, int] = {}

    @property
    def open_addresses(self) -> set[str]:
        """Those of the tasks that may keep their connections."""
        return {each.address for each in self.endpoints if not each.is_displaced}

    @property
    def all_ports(self) -> tuple[IngressPort, ...]:
        """The ports, whether they are limited or not."""
        return self.ports + self.limited_ports


class Peer(Struct):
    """A node (possibly this one) to which packets for its tasks are sent.

    `wireguard_key`: its public key in base64; empty if it can't take part in encrypted networks. `wireguard_port`: its
    UDP port for these. `other_sources`: behind NAT, its packets may arrive from these addresses instead.
    """

    node_number: int
    address: str
    wireguard_key: str = ""
    wireguard_port: int = WIREGUARD_PORT
    other_sources: tuple[str, ...] = ()


class DataPath(Struct):
    """The nodes of the swarm, the UDP port for VXLAN between them, and the VXLAN id of the routing mesh.

    `key_generation`: a node whose key for encrypted networks is of an earlier generation must create a new one.
    """

    port: int = 4789
    peers: tuple[Peer, ...] = ()
    key_generation: int = 0
    mesh_vni: int = DEFAULT_FIRST_VNI


class DataPathChange(Struct):
    """What has changed in the `DataPath` that a node has. `peers`: new and changed ones."""

    port: int = 4789
    key_generation: int = 0
    peers: tuple[Peer, ...] = ()
    removed_node_numbers: tuple[int, ...] = ()
    mesh_vni: int = DEFAULT_FIRST_VNI


class OverlayEndpoint(Struct):
    """A task on an overlay network. `name`: its container's name. `aliases`: further names of this task alone.

    `serving`: it is running, healthy and not being stopped, so DNS and load balancing use it; others are only
    reachable. `early_name`: the host name of a task that is started but doesn't serve yet. It resolves unless a serving
    task or a service has that name, since members of a cluster must find each other to become healthy. `awaits_health`:
    its container runs, and its health check has yet to pass.
    """

    task_id: str
    name: str
    addresses: tuple[str, ...]
    node_number: int
    aliases: tuple[str, ...] = ()
    serving: bool = False
    early_name: str = ""
    awaits_health: bool = False
    # it is ready but not the primary, so DNS lists it and the virtual IP doesn't
    is_standby: bool = False
    # another task is the primary, so connections to this one through the virtual IP are closed
    is_displaced: bool = False


class OverlayService(Struct):
    """A service on an overlay network, and its tasks there.

    `names`: the service's name and aliases. `virtual_ips`: empty for dnsrr. `affinity`: see `IngressPort`. A container
    without a service has its own entry, with its id as `service_id` and no names. `stack`: the service's stack.
    `alias_ranks`: see core/networks/aliases.py.
    """

    service_id: str
    names: tuple[str, ...] = ()
    virtual_ips: tuple[str, ...] = ()
    affinity: str = "random"
    endpoints: tuple[OverlayEndpoint, ...] = ()
    stack: str = ""
    alias_ranks: tuple[tuple[str, int], ...] = ()
    # it stands for one container of Compose, so its task gets its own address for these names
    is_single: bool = False
    # see `IngressPort`
    prefers_near: bool = False


class Overlay(Struct):
    """An overlay network without its services. `subnets` are in CIDR form; `mtu_bytes` 0: determined by the path.

    `internal`: no access to other networks. `encrypted`: traffic between nodes goes through WireGuard only. `parent`:
    containers get a macvlan interface in this `mode` on a host interface instead of a bridge port, and use the
    network's gateway; with a `flag`, it is an ipvlan. `stack`: the stack that created the network. `has_host`: the node
    itself is on the network, with the gateway's address. `is_isolating`: containers reach it, but not each other.
    `host_link`: the requested name of the node's interface there. `interface_prefix`: of the containers' interfaces.
    `source_address`: the node's address that other hosts see when containers connect to them, if it was chosen.
    `routed_versions`: the versions of IP for which other hosts know the way to the network, and see the containers' own
    addresses. `unprotected_versions`: those for which they reach every port there. `allows_direct_routing`: they reach
    published ports at the containers' addresses; with `trusted_interfaces`, only through these links of the node.
    `routers`: other hosts on the network that are the containers' gateways. `plugin`: the driver that makes the
    containers' links, if it is a plugin.
    """

    network_id: str
    name: str
    vni: int
    subnets: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    mtu_bytes: int = 0
    internal: bool = False
    encrypted: bool = False
    parent: str = ""
    mode: str = ""
    stack: str = ""
    has_host: bool = False
    flag: str = ""
    is_isolating: bool = False
    host_link: str = ""
    interface_prefix: str = ""
    source_address: str = ""
    routed_versions: tuple[int, ...] = ()
    unprotected_versions: tuple[int, ...] = ()
    allows_direct_routing: bool = False
    trusted_interfaces: tuple[str, ...] = ()
    routers: tuple[str, ...] = ()
    plugin: str = ""

    @property
    def has_bridge(self) -> bool:
        """Whether the containers' links are ports of a bridge in the network's namespace."""
        return not self.parent and not self.plugin

    @property
    def has_own_exit(self) -> bool:
        """Whether IPv4 leaves by the node's link to the network or by a router, not through the ingress sandbox."""
        is_open = 4 in (*self.routed_versions, *self.unprotected_versions) or self.allows_direct_routing
        return is_open or bool(self.trusted_interfaces) or any(":" not in each for each in self.routers)

    @property
    def is_routed(self) -> bool:
        """Whether containers send everything to the interface, and need no gateway (ipvlan in a mode of layer 3)."""
        return bool(self.flag) and self.mode != "l2"


class OverlayUpdate(Struct):
    """An overlay network and its changed services, or all services if `complete`."""

    overlay: Overlay
    complete: bool = False
    services: tuple[OverlayService, ...] = ()
    removed_service_ids: tuple[str, ...] = ()


class NetworkChange(Struct):
    """Updates a node's network to `version` (a raft index, which never decreases). None: unchanged.

    `complete`: the node removes overlay networks that aren't listed. `data_path_change` replaces `data_path` for agents
    that support it, unless the change is complete.
    """

    version: int
    ingress: IngressState | None = None
    data_path: DataPath | None = None
    data_path_change: DataPathChange | None = None
    overlays: tuple[OverlayUpdate, ...] = ()
    removed_network_ids: tuple[str, ...] = ()
    complete: bool = False
    # it has keys, so it is no part of `ingress`, which a node writes to a file
    gateway: GatewayChange | None = None


class HostPort(Struct):
    """A port that is published only on the task's node (`mode=host`); `published_port` is already assigned.

    `host_address`: the only address of the node on which the port is published, if set. `ip_version`: the only version
    of IP for which it is; 0: both.
    """

    protocol: str
    published_port: int
    target_port: int
    host_address: str = ""
    ip_version: int = 0


class PluginRoute(Struct):
    """A route that a plugin asks for. `destination` is in CIDR form; without a `next_hop`, it is on the link itself."""

    destination: str
    next_hop: str = ""

    @property
    def is_default(self) -> bool:
        """Whether it leads everywhere."""
        return self.destination.endswith("/0")


class PluginLink(Struct):
    """The link that a network's plugin has made for a container.

    `host_interface`: its name on the host, empty if the plugin has made none. `prefix`: of its name in the container.
    `refuses_egress`: the container gets no other way out because of this network.
    """

    host_interface: str = ""
    prefix: str = ""
    routes: tuple[PluginRoute, ...] = ()
    refuses_egress: bool = False

    @property
    def has_gateway(self) -> bool:
        """Whether the plugin offers a default route."""
        return any(route.is_default for route in self.routes)


class LinkOptions(Struct):
    """Options of a container's interface: its name (empty: ethN), and sysctl settings.

    A setting is a path below /proc/sys, in which IFNAME stands for the interface, and a value. `mac_address`: empty: it
    is derived from the address. `link_local_addresses`: further addresses (without masks). `plugin`: on a network whose
    driver is one.
    """

    interface: str = ""
    sysctls: tuple[tuple[str, str], ...] = ()
    mac_address: str = ""
    link_local_addresses: tuple[str, ...] = ()
    plugin: PluginLink | None = None


class OverlayLink(Struct):
    """A task's interface on an overlay network, with its addresses (CIDR)."""

    network_id: str
    addresses: tuple[str, ...]
    options: LinkOptions = LinkOptions()


class SandboxRequest(Struct):
    """A request for a task's network namespace.

    `ingress_address`: the task's address in the routing mesh. If it is None, the task publishes nothing there and gets
    an address of docker_gwbridge for outgoing traffic and host ports. `overlays`: its other interfaces, starting with
    eth0; the interface for outgoing traffic comes last, unless `outside` excludes it. `default_network_id`: the network
    whose gateway is the default route; empty: the interface for outgoing traffic. `host_network`: use the host's
    namespace. `name_servers`: for names that are unknown on the task's networks; empty: the host's. `links`: names that
    only this task knows, each with the name that it stands for. `on_bridge`: it is on the predefined bridge, whose
    containers reach each other by address. `ipv6_network_id`: the network whose gateway is the default route for IPv6.
    `linked_task_ids`: tasks on the predefined bridge that it reaches even if they aren't connected to others there.
    `is_confined`: all of its networks are internal, so its link to the outside only serves to answer published ports.
    """

    task_id: str
    ingress_address: str | None = None
    host_ports: tuple[HostPort, ...] = ()
    host_network: bool = False
    overlays: tuple[OverlayLink, ...] = ()
    outside: bool = True
    default_network_id: str = ""
    outside_options: LinkOptions = LinkOptions()
    name_servers: tuple[str, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    on_bridge: bool = False
    ipv6_network_id: str = ""
    linked_task_ids: tuple[str, ...] = ()
    is_confined: bool = False
    # it is a standalone container's, and `task_id` is that container's id
    is_standalone: bool = False

    @property
    def leads_out(self) -> bool:
        """Whether the task reaches more than its own networks, and so may ask for names from elsewhere."""
        return (self.outside and not self.is_confined) or bool(self.default_network_id or self.ipv6_network_id)

    @property
    def needs_port_rules(self) -> bool:
        """Whether the rules for published ports, and for who reaches whom, depend on the task."""
        return bool(self.host_ports or self.on_bridge or self.default_network_id or self.is_confined)


class Connection(Struct):
    """A TCP connection to a container, which receives and sends: bytes in each direction, and the time since the last.

    Without data, the times count from the start of the connection; `acknowledged_bytes` may include one for its start.
    """

    since_sent_ms: int
    since_received_ms: int
    acknowledged_bytes: int = 0
    received_bytes: int = 0
    # if it comes from a node's gateway: that end's port; else 0
    gateway_port: int = 0
    # unused, but the list of stable fields has them
    received_segments: int = 0
    unsent_bytes: int = 0


class GatewayNetwork(Struct):
    """Settings of a node's network for outgoing container traffic (`docker_gwbridge`).

    `subnet`: empty: the first free one. `address_range`: the part of it for containers' addresses. `reserved`:
    addresses not to assign. `gateway`, `mtu_bytes`: empty and 0: default.
    """

    subnet: str = ""
    address_range: str = ""
    gateway: str = ""
    reserved: tuple[str, ...] = ()
    mtu_bytes: int = 0


class JoinedNetwork(Struct):
    """A container's network for display: its name and id, and the container's addresses there (CIDR).

    `aliases`: names of a task's container there, only on networks that the node itself manages. `gateways`: addresses
    of the network's gateways, if it has any for containers. `driver`: of the network. `publish_at`: the node's address
    on which containers of the network publish ports if none is given; empty: the node's default. `direct_versions`: the
    versions of IP for which ports are published at the containers' own addresses, instead of the node's. `mac_address`:
    the container's, if it doesn't follow from its address.
    """

    name: str
    network_id: str
    addresses: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    driver: str = ""
    publish_at: str = ""
    direct_versions: tuple[int, ...] = ()
    mac_address: str = ""


class Sandbox(Struct):
    """An existing namespace with its path and its networks.

    `addresses`: those that the container's host name stands for, in CIDR notation, with that on the predefined bridge
    last.
    """

    task_id: str
    path: str
    addresses: tuple[str, ...] = ()
    networks: tuple[JoinedNetwork, ...] = ()
