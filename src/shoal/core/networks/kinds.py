"""What a network's spec says about its implementation: driver, options, and the networks that exist on every node.

Pure. Addresses are allocated in `core/allocate`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from ipaddress import ip_address, ip_interface

from shoal.model.base import Struct
from shoal.model.objects import Network
from shoal.model.specs import NetworkSpec

OVERLAY_DRIVER = "overlay"
# plugins of this program, as a node reports them
NETWORK_DRIVERS = ("bridge", "host", "ipvlan", "macvlan", "null", OVERLAY_DRIVER)
BRIDGE_DRIVER = "bridge"
MACVLAN_DRIVER = "macvlan"
IPVLAN_DRIVER = "ipvlan"
# drivers whose containers are on a link of the host itself
LINK_DRIVERS = (MACVLAN_DRIVER, IPVLAN_DRIVER)
# the driver of networks that only hold a configuration
NO_DRIVER = "null"
# drivers for addresses (IPAM); with the second one, the network's own driver chooses them
DEFAULT_IPAM, NO_IPAM = "default", "null"
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
MTU_OPTION = "com.docker.network.driver.mtu"
ENCRYPTED_OPTION = "encrypted"
PARENT_OPTION = "parent"
MACVLAN_MODE_OPTION = "macvlan_mode"
MACVLAN_MODES = ("bridge", "private", "vepa", "passthru")
IPVLAN_MODE_OPTION, IPVLAN_FLAG_OPTION = "ipvlan_mode", "ipvlan_flag"
IPVLAN_MODES, IPVLAN_FLAGS = ("l2", "l3", "l3s"), ("bridge", "private", "vepa")

# Docker stores copies of these in the swarm; here every manager knows them, whatever version created the swarm
PREDEFINED = {
    network.id: network
    for network in (
        Network(
            id=f"predefined{name:0>15}",
            spec=NetworkSpec(name=name, driver=driver, scope="swarm"),
        )
        for name, driver in (("bridge", "bridge"), ("host", "host"), ("none", "null"))
    )
}
PREDEFINED_BY_NAME = {network.spec.name: network for network in PREDEFINED.values()}
# names reserved for predefined networks
RESERVED_NAMES = frozenset(PREDEFINED_BY_NAME) | {"default"}
# gives a node's containers egress; may be created by hand before the node joins a swarm
GATEWAY_NAME = "docker_gwbridge"


class OverlayOptions(Struct):
    """Options of an overlay network. `vnis`: the requested id for each subnet. `mtu_bytes`: 0 if not requested."""

    vnis: tuple[int, ...] = ()
    mtu_bytes: int = 0
    encrypted: bool = False


def predefined_id(daemon_id: str, name: str) -> str:
    """Return the id of a network that every node has (bridge, host, none, docker_gwbridge)."""
    return hashlib.sha256(f"{daemon_id}/{name}".encode()).hexdigest()


def driver_of(spec: NetworkSpec) -> str:
    """Return the driver of a swarm network."""
    return spec.driver or OVERLAY_DRIVER


def is_plugin(driver: str) -> bool:
    """Whether the driver of a network isn't built in."""
    return bool(driver) and driver not in NETWORK_DRIVERS


def has_own_addresses(spec: NetworkSpec) -> bool:
    """Whether Shoal itself chooses a network's subnets and addresses, and not a plugin."""
    return spec.ipam.driver in ("", DEFAULT_IPAM)


def uses_plugins(spec: NetworkSpec) -> bool:
    """Whether a plugin makes a network's links, or chooses its addresses."""
    return is_plugin(spec.driver) or not has_own_addresses(spec)


def is_overlay(network: Network) -> bool:
    """Whether a network spans nodes, rather than being created by each node for itself."""
    return driver_of(network.spec) == OVERLAY_DRIVER and not network.spec.config_only


def overlay_options(options: dict[str, str]) -> OverlayOptions:
    """Parse the validated options of an overlay network, ignoring unknown ones like Docker.

    Raises:
        ValueError: a VXLAN id or an MTU that isn't a number; the message names the option.
    """
    vnis: tuple[int, ...] = ()
    if options.get(VNI_OPTION):
        vnis = tuple(_number(VNI_OPTION, word) for word in options[VNI_OPTION].split(","))
    mtu_bytes = _number(MTU_OPTION, options[MTU_OPTION]) if options.get(MTU_OPTION) else 0
    encrypted = ENCRYPTED_OPTION in options and options[ENCRYPTED_OPTION].lower() not in ("false", "0")
    return OverlayOptions(vnis=vnis, mtu_bytes=mtu_bytes, encrypted=encrypted)


class LocalOptions(Struct):
    """Options of a node-local network. `parent` is the host interface of a macvlan or ipvlan, and `mode` its mode.

    `flag`: an ipvlan's. Without a parent, they are isolated.
    """

    parent: str = ""
    mode: str = ""
    mtu_bytes: int = 0
    flag: str = ""


def local_options(spec: NetworkSpec) -> LocalOptions:
    """Parse the validated options of a node-local network. Raises ValueError for an MTU that isn't a number."""
    mtu_bytes = 0 if is_plugin(spec.driver) else overlay_options(spec.options).mtu_bytes
    parent = spec.options.get(PARENT_OPTION, "") if spec.driver in LINK_DRIVERS else ""
    if not parent:
        return LocalOptions(mtu_bytes=mtu_bytes)
    if spec.driver == IPVLAN_DRIVER:
        mode = spec.options.get(IPVLAN_MODE_OPTION, "") or IPVLAN_MODES[0]
        flag = spec.options.get(IPVLAN_FLAG_OPTION, "") or IPVLAN_FLAGS[0]
        return LocalOptions(parent=parent, mode=mode, flag=flag, mtu_bytes=mtu_bytes)
    mode = spec.options.get(MACVLAN_MODE_OPTION, "") or MACVLAN_MODES[0]
    return LocalOptions(parent=parent, mode=mode, mtu_bytes=mtu_bytes)


def is_internal(spec: NetworkSpec) -> bool:
    """Whether a network is isolated from the outside."""
    return spec.internal or (spec.driver in LINK_DRIVERS and not spec.options.get(PARENT_OPTION))


class EgressNetwork(Struct):
    """A network that may provide egress: through a gateway of its own (`has_gateway`), or through the node's.

    `has_ipv4`, `has_ipv6`: the versions of IP that the container has addresses for there.
    """

    network_id: str
    name: str = ""
    driver: str = ""
    priority: int = 0
    has_gateway: bool = False
    has_ipv4: bool = True
    has_ipv6: bool = False

    @property
    def order(self) -> tuple[int, bool, bool, str]:
        """What Docker chooses by: the priority, networks with a gateway of their own, both versions of IP, the name."""
        return -self.priority, self.driver == OVERLAY_DRIVER, not (self.has_ipv4 and self.has_ipv6), self.name


def needs_egress(exits: Iterable[EgressNetwork]) -> bool:
    """Whether a container needs the node's egress: one of its networks has no gateway of its own."""
    return any(not each.has_gateway for each in exits)


def choose_egress(exits: Iterable[EgressNetwork]) -> str:
    """Return the id of the network whose gateway a container uses for IPv4, empty for the node's egress."""
    first = min((each for each in exits if each.has_ipv4), key=lambda each: each.order, default=None)
    return first.network_id if first is not None and first.has_gateway else ""


def choose_ipv6_egress(exits: Iterable[EgressNetwork]) -> str:
    """Return the id of the network whose gateway is the way out for IPv6, empty if there is none.

    The node's own way out and overlay networks have none for it.
    """
    able = (each for each in exits if each.has_ipv6 and each.network_id and each.has_gateway)
    first = min(able, key=lambda each: each.order, default=None)
    return first.network_id if first is not None else ""


def gateways_near(gateways: Iterable[str], addresses: Iterable[str]) -> tuple[str, ...]:
    """Return the gateways in the subnets of a container's addresses (CIDR): a network can have one in each subnet."""
    subnets = [ip_interface(address).network for address in addresses]
    return tuple(each for each in gateways if each and any(ip_address(each) in subnet for subnet in subnets))


def _number(option: str, text: str) -> int:
    try:
        return int(text.strip())
    except ValueError:
        raise ValueError(f'{option}: "{text}" is not a number') from None
