"""The predefined bridge on an existing interface of the host, and with other routers."""

import pytest

from shoal.core.standalone.own_bridge import ipv6_pool, on_interface, own_bridge, with_routers
from shoal.errors import InvalidArgument
from shoal.model.netstate import GatewayNetwork
from shoal.model.specs import IPAMPool

SPEC = own_bridge(GatewayNetwork(subnet="10.1.0.0/24"), "br0", True, None, True)


def test_a_default_gateway_is_reserved_in_its_subnet() -> None:
    [pool] = with_routers(SPEC, {4: "10.1.0.254"}).ipam.config
    assert pool.auxiliary_addresses == {"DefaultGatewayIPv4": "10.1.0.254"}
    with pytest.raises(InvalidArgument, match='default-gateway-v6: "router" is no IP address'):
        with_routers(SPEC, {6: "router"})


def test_a_bridge_without_addresses_gets_the_requested_subnets_only() -> None:
    assert on_interface(SPEC, ("fe80::1/64",)) == SPEC


def test_only_unusual_settings_become_options() -> None:
    usual = own_bridge(GatewayNetwork(), "", False, ipv6_pool("fd00::1/64", ""), True)
    assert (usual.options, on_interface(usual, ("fd00::1/64",)).ipam.config, usual.ipam.config) == ({}, (), ())
    options = own_bridge(GatewayNetwork(mtu_bytes=1400), "br0", False, None, False, False).options
    expected = {"name": "br0", "mtu": "1400", "enable_icc": "false", "enable_ip_masquerade": "false"}
    assert {name.rpartition(".")[2]: value for name, value in options.items()} == expected
    assert ipv6_pool("fd00::1/64", "") == IPAMPool(subnet="fd00::/64", gateway="fd00::1")


def test_an_address_outside_the_bridge_is_refused_with_the_setting_of_its_version() -> None:
    for routers, remedy in (({4: "10.2.0.1"}, "set bip or"), ({6: "fd00::1"}, "set ipv6")):
        with pytest.raises(InvalidArgument, match=remedy):
            with_routers(SPEC, routers)
    with pytest.raises(InvalidArgument, match="fixed-cidr: "):
        on_interface(SPEC, ("10.1.0.1/25",))
