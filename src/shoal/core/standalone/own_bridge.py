"""The predefined bridge as a network of its own kind: with IPv6, or on an existing bridge of the host. Pure.

Otherwise its containers share the links of those that only need a way out, which have IPv4 alone.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping

from shoal.core.networks.bridge_options import BETWEEN_CONTAINERS, MASQUERADE, MTU, NAME, ROUTERS
from shoal.core.networks.kinds import BRIDGE_DRIVER
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.standalone import BRIDGE
from shoal.model.netstate import GatewayNetwork
from shoal.model.specs import IPAMOptions, IPAMPool, NetworkSpec


def own_bridge(
    ipv4: GatewayNetwork,
    interface: str,
    has_ipv6: bool,
    ipv6_pool: IPAMPool | None,
    connects_neighbours: bool,
    masquerades: bool = True,
) -> NetworkSpec:
    """Return the spec of the network.

    Args:
        ipv4: the requested subnet, range and MTU.
        interface: an existing bridge of the host; empty: none.
        has_ipv6: whether containers get addresses for IPv6.
        ipv6_pool: the subnet for that; None: one follows from the network's id.
        connects_neighbours: whether its containers reach each other.
        masquerades: whether other hosts see the node's address instead of theirs.
    """
    pools = [IPAMPool(subnet=ipv4.subnet, ip_range=ipv4.address_range, gateway=ipv4.gateway)] if ipv4.subnet else []
    pools += [ipv6_pool] if has_ipv6 and ipv6_pool is not None else []
    options = {
        **({NAME: interface} if interface else {}),
        **({MTU: str(ipv4.mtu_bytes)} if ipv4.mtu_bytes else {}),
        **({} if connects_neighbours else {BETWEEN_CONTAINERS: "false"}),
        **({} if masquerades else {MASQUERADE: "false"}),
    }
    ipam = IPAMOptions(driver="default", config=tuple(pools))
    return NetworkSpec(
        name=BRIDGE, driver=BRIDGE_DRIVER, scope="local", enable_ipv6=has_ipv6, ipam=ipam, options=options
    )


def with_routers(spec: NetworkSpec, routers: Mapping[int, str]) -> NetworkSpec:
    """Return the spec with other hosts as the containers' gateways, by version of IP. Raises InvalidArgument."""
    pools = list(spec.ipam.config)
    for version, text in routers.items():
        setting = "default-gateway" if version == 4 else "default-gateway-v6"
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            raise InvalidArgument(f'{setting}: "{text}" is no IP address') from None
        found = [at for at, pool in enumerate(pools) if address in ipaddress.ip_network(pool.subnet)]
        if address.version != version or not found:
            remedy = "bip or fixed-cidr" if version == 4 else "ipv6, and bip6 or fixed-cidr-v6"
            raise InvalidArgument(f"{setting}: {text} is not in the IPv{version} subnet of the bridge: set {remedy}")
        pools[found[0]] = replace(pools[found[0]], auxiliary_addresses={ROUTERS[version]: str(address)})
    return replace(spec, ipam=replace(spec.ipam, config=tuple(pools)))


def ipv6_pool(address: str, part: str) -> IPAMPool | None:
    """Return the IPv6 subnet that settings ask for: `bip6`, and `fixed-cidr-v6`, the part of it for containers.

    Raises InvalidArgument, naming the setting.
    """
    try:
        own = ipaddress.IPv6Interface(address) if address else None
    except ValueError:
        raise InvalidArgument(f'bip6: "{address}": use an IPv6 address with a mask, like 2001:db8::1/64') from None
    try:
        subnet = ipaddress.IPv6Network(part) if part else None
    except ValueError:
        raise InvalidArgument(f'fixed-cidr-v6: "{part}": use a subnet like 2001:db8::/64') from None
    if own is None:
        return IPAMPool(subnet=str(subnet)) if subnet is not None else None
    if subnet is not None and not subnet.subnet_of(own.network):
        raise InvalidArgument(f"fixed-cidr-v6: {subnet} is not within the subnet of bip6, {own.network}")
    return IPAMPool(subnet=str(own.network), gateway=str(own.ip), ip_range=str(subnet or ""))


def on_interface(spec: NetworkSpec, addresses: tuple[str, ...]) -> NetworkSpec:
    """Return the spec with the subnets of the host's bridge, whose addresses are the gateways.

    Args:
        spec: of the network. Its own subnets are the parts for containers.
        addresses: of the bridge (CIDR).

    Raises:
        InvalidArgument: a part for containers is elsewhere.
    """
    pools = []
    for version in (4, 6) if spec.enable_ipv6 else (4,):
        requested = next((pool for pool in spec.ipam.config if (":" in pool.subnet) == (version == 6)), None)
        found = (ipaddress.ip_interface(each) for each in addresses)
        usable = [each for each in found if each.version == version and not each.is_link_local]
        # a bridge may have addresses in several subnets
        fitting = [
            each for each in usable if requested and each.network.overlaps(ipaddress.ip_network(requested.subnet))
        ]
        own = next(iter(fitting or usable), None)
        if own is not None:
            pools.append(_pool_on(own, requested))
        elif requested is not None:
            pools.append(requested)
    return replace(spec, ipam=replace(spec.ipam, config=tuple(pools)))


def _pool_on(own: ipaddress.IPv4Interface | ipaddress.IPv6Interface, requested: IPAMPool | None) -> IPAMPool:
    part = (requested.ip_range or requested.subnet) if requested is not None else ""
    within = ipaddress.ip_network(part) if part else own.network
    if not own.network.prefixlen <= within.prefixlen or not own.network.overlaps(within):
        setting = "fixed-cidr" if own.version == 4 else "fixed-cidr-v6"
        raise InvalidArgument(f"{setting}: {part} is not within the subnet of the bridge, {own.network}")
    return IPAMPool(subnet=str(own.network), ip_range=part, gateway=str(own.ip))
