"""dockerd's settings for networks, with its keys and flags: what each one means here."""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar, get_type_hints

import click
import msgspec

from shoal.core.networks.bridge_options import check_bridge_options
from shoal.core.networks.kinds import BRIDGE_DRIVER, NETWORK_DRIVERS
from shoal.core.standalone.own_bridge import ipv6_pool, own_bridge, with_routers
from shoal.daemon.settings.ignored import SWITCH
from shoal.errors import InvalidArgument, Unimplemented
from shoal.model.base import Struct
from shoal.model.netstate import GatewayNetwork
from shoal.model.network_defaults import AddressPool, NetworkDefaults

Command = TypeVar("Command", bound=Callable[..., object])

NO_BRIDGE, DOCKER_BRIDGE = "none", "docker0"
MTU_LEAST_BYTES, MAX_MTU_BYTES = 576, 65_485
WHOLE_MARK = 0xFFFF_FFFF


class LocalNetworkSettings(Struct):
    """The settings, as given. Addresses are in CIDR notation where dockerd has it so.

    Attributes:
        bridge: an existing bridge of the host, for containers that name no network. `none`: these get no interface.
        bip: address and subnet of the predefined bridge.
        fixed_cidr: the part of that subnet for containers, or all of it if there is no `bip`.
        default_address_pools: for networks without a subnet.
        default_network_opts: driver options of new networks, by driver.
        ip: the node's address on which ports are published if none is given.
        icc: whether containers on the predefined bridge reach each other.
        ip_masq: whether other hosts see the node's address instead of theirs.
        mtu: of the predefined bridge, in bytes; 0: the default.
        ip_forward: True: also let the host forward IPv6. False: let its administrator decide on IPv4, too.
        ipv6: whether containers on the predefined bridge get addresses for IPv6.
        bip6, fixed_cidr_v6: like `bip` and `fixed_cidr`.
        default_gateway, default_gateway_v6: another host on the predefined bridge that is its containers' gateway.
        allow_direct_routing: whether other hosts reach published ports at the containers' own addresses, too.
        bridge_accept_fwmark: MARK or MARK/MASK of packets that reach unpublished ports there.
    """

    bridge: str = ""
    bip: str = ""
    fixed_cidr: str = ""
    default_address_pools: tuple[AddressPool, ...] = ()
    default_network_opts: dict[str, dict[str, str]] = {}
    ip: str = ""
    icc: bool = True
    ip_masq: bool = True
    mtu: int = 0
    ip_forward: bool | None = None
    ipv6: bool = False
    bip6: str = ""
    fixed_cidr_v6: str = ""
    default_gateway: str = ""
    default_gateway_v6: str = ""
    allow_direct_routing: bool = False
    bridge_accept_fwmark: str = ""

    def accepted_mark(self) -> tuple[int, int] | None:
        """Return the value and the mask of `bridge_accept_fwmark`. Raises InvalidArgument."""
        if not self.bridge_accept_fwmark:
            return None
        mark, slash, mask = self.bridge_accept_fwmark.partition("/")
        with contextlib.suppress(ValueError):
            numbers = int(mark, 0), int(mask, 0) if slash else WHOLE_MARK
            if all(0 <= number <= WHOLE_MARK for number in numbers):
                return numbers
        raise InvalidArgument(
            f'bridge-accept-fwmark: invalid firewall mark "{self.bridge_accept_fwmark}": use MARK or MARK/MASK, '
            "numbers of 32 bits"
        )

    @property
    def forwards_ipv6(self) -> bool:
        """Whether the host is to forward IPv6: if that was asked for, or containers need it, as with dockerd."""
        return self.ipv6 if self.ip_forward is None else self.ip_forward

    def defaults(self) -> NetworkDefaults:
        """Return what the settings mean. Raises InvalidArgument or Unimplemented, naming the setting."""
        interface = self.bridge if self.bridge not in ("", NO_BRIDGE, DOCKER_BRIDGE) else ""
        if interface and self.bip:
            raise InvalidArgument("bip, bridge: give one of them: a bridge that exists has its own address")
        if self.mtu and not MTU_LEAST_BYTES <= self.mtu <= MAX_MTU_BYTES:
            raise InvalidArgument(f"mtu: {self.mtu}: use {MTU_LEAST_BYTES} to {MAX_MTU_BYTES}")
        for driver, options in self.default_network_opts.items():
            if driver not in NETWORK_DRIVERS:
                raise InvalidArgument(f"default-network-opts: unknown driver {driver}")
            if driver == BRIDGE_DRIVER:
                check_bridge_options(options, is_internal=False)
        bridge, ipv6 = self._bridge(), ipv6_pool(self.bip6, self.fixed_cidr_v6)
        routers = {version: text for version, text in ((4, self.default_gateway), (6, self.default_gateway_v6)) if text}
        is_special = interface or routers or self.ipv6 or self.allow_direct_routing or not self.ip_masq
        has_own = bool(is_special) and self.bridge != NO_BRIDGE
        own = own_bridge(bridge, interface, self.ipv6, ipv6, self.icc, self.ip_masq) if has_own else None
        if own is not None and not interface:
            # the subnets of an existing bridge are known only when the daemon starts
            with_routers(own, routers)
        return NetworkDefaults(
            bridge=GatewayNetwork(mtu_bytes=self.mtu) if has_own else bridge,
            has_bridge=self.bridge != NO_BRIDGE and not has_own,
            own_bridge=own,
            routers=routers,
            allows_direct_routing=self.allow_direct_routing,
            pools=tuple(map(_checked_pool, self.default_address_pools)),
            options=self.default_network_opts,
            publish_at=_publish_address(self.ip),
        )

    def _bridge(self) -> GatewayNetwork:
        try:
            own = ipaddress.IPv4Interface(self.bip) if self.bip else None
        except ValueError:
            raise InvalidArgument(f'bip: "{self.bip}": use an IPv4 address with a mask, like 172.26.0.1/16') from None
        try:
            part = ipaddress.IPv4Network(self.fixed_cidr) if self.fixed_cidr else None
        except ValueError:
            raise InvalidArgument(f'fixed-cidr: "{self.fixed_cidr}": use a subnet like 172.26.1.0/24') from None
        if own is not None and own.ip in (own.network.network_address, own.network.broadcast_address):
            raise InvalidArgument(f"bip: {self.bip}: that is no address of a host: use {own.network[1]}")
        if own is None and part is None:
            return GatewayNetwork(mtu_bytes=self.mtu)
        if own is None or part is None:
            subnet = own.network if own is not None else part
            assert subnet is not None, "one of them is set"
            gateway = own.ip if own is not None else subnet[1]
            return GatewayNetwork(subnet=str(subnet), gateway=str(gateway), mtu_bytes=self.mtu)
        if not part.subnet_of(own.network):
            raise InvalidArgument(f"fixed-cidr: {part} is not within the subnet of bip, {own.network}")
        return GatewayNetwork(subnet=str(own.network), address_range=str(part), gateway=str(own.ip), mtu_bytes=self.mtu)


def _checked_pool(pool: AddressPool) -> AddressPool:
    try:
        base = ipaddress.ip_network(pool.base)
    except ValueError:
        raise InvalidArgument(f'default-address-pools: base "{pool.base}": use a subnet like 172.30.0.0/16') from None
    longest = base.max_prefixlen - 2
    if not base.prefixlen <= pool.size <= longest:
        raise InvalidArgument(
            f"default-address-pools: size {pool.size} of {pool.base}: use {base.prefixlen} to {longest}"
        )
    return pool


def _publish_address(text: str) -> str:
    try:
        address = ipaddress.ip_address(text) if text else None
    except ValueError:
        raise InvalidArgument(f'ip: "{text}" is no IP address') from None
    if address is not None and address.version == 6:
        raise Unimplemented(f"ip: {text}: only an IPv4 address can be the default for published ports")
    return "" if address is None or address.is_unspecified else str(address)


_TYPES = get_type_hints(LocalNetworkSettings)
# fields by their key in the file
KEYS = {field.replace("_", "-"): field for field in _TYPES if not field.startswith("_")}


def parse_pool(text: str) -> AddressPool:
    """Parse `base=172.30.0.0/16,size=24`. Raises InvalidArgument."""
    words = dict(part.partition("=")[::2] for part in text.split(","))
    if words.keys() != {"base", "size"} or not words["size"].isdecimal():
        raise InvalidArgument(f'--default-address-pool "{text}": use base=172.30.0.0/16,size=24')
    return AddressPool(base=words["base"], size=int(words["size"]))


def parse_options(texts: Sequence[str]) -> dict[str, dict[str, str]]:
    """Parse `DRIVER=OPTION=VALUE`. Raises InvalidArgument."""
    found: dict[str, dict[str, str]] = {}
    for text in texts:
        driver, _, option = text.partition("=")
        name, equals, value = option.partition("=")
        if not (driver and name and equals):
            raise InvalidArgument(f'--default-network-opt "{text}": use DRIVER=OPTION=VALUE')
        found.setdefault(driver, {})[name] = value
    return found


def network_flags(command: Command) -> Command:
    """Add the flags for these settings to the daemon's command."""
    for option in (
        click.option("-b", "--bridge", help="Existing bridge for containers that name no network, or none."),
        click.option("--ipv6", **SWITCH, help="Give containers on the predefined bridge IPv6 addresses."),
        click.option("--bip6", help="IPv6 address and subnet of the predefined bridge."),
        click.option("--fixed-cidr-v6", help="IPv6 range for containers on the predefined bridge."),
        click.option("--bip", help="Address and subnet of the predefined bridge."),
        click.option("--fixed-cidr", help="IPv4 range for containers on the predefined bridge."),
        click.option(
            "--default-address-pool",
            "default_address_pools",
            multiple=True,
            help="Pool for the subnets of local networks: base=SUBNET,size=MASK.",
        ),
        click.option(
            "--default-network-opt", "default_network_opts", multiple=True, help="Option of new networks: DRIVER=K=V."
        ),
        click.option("--ip", help="Address on which to publish ports if none is given [0.0.0.0]."),
        click.option("--icc", **SWITCH, help="Connect containers on the predefined bridge to each other [true]."),
        click.option("--ip-masq", **SWITCH, help="Masquerade containers on the predefined bridge [true]."),
        click.option("--default-gateway", help="IPv4 gateway of the predefined bridge, if not this host."),
        click.option("--default-gateway-v6", help="IPv6 gateway of the predefined bridge, if not this host."),
        click.option("--allow-direct-routing", **SWITCH, help="Publish ports at the containers' addresses, too."),
        click.option("--bridge-accept-fwmark", help="MARK[/MASK] of packets that may reach unpublished ports."),
        click.option("--mtu", type=int, help="MTU of the predefined bridge."),
        click.option("--ip-forward", **SWITCH, help="Let the host forward IPv6, too."),
    ):
        command = option(command)
    return command


def pop_network_flags(flags: dict[str, object]) -> Mapping[str, object]:
    """Remove the flags that `network_flags` adds, and return the fields that were given. Raises InvalidArgument."""
    given = {field: flags.pop(field, None) for field in KEYS.values()}
    pools, options = given.pop("default_address_pools"), given.pop("default_network_opts")
    fields = {field: value for field, value in given.items() if value is not None}
    if pools:
        fields["default_address_pools"] = tuple(map(parse_pool, msgspec.convert(pools, tuple[str, ...])))
    if options:
        fields["default_network_opts"] = parse_options(msgspec.convert(options, tuple[str, ...]))
    return fields


def convert(field: str, value: object) -> object:
    """Return the value of a field as it is in the file. Raises msgspec.ValidationError."""
    return msgspec.convert(value, _TYPES[field])
