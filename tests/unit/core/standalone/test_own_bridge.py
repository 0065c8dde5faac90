"""The predefined bridge on an existing interface of the host, and with other routers."""

import pytest

from shoal.core.standalone.own_bridge import on_interface, own_bridge, with_routers
from shoal.errors import InvalidArgument
from shoal.model.netstate import GatewayNetwork

SPEC = own_bridge(GatewayNetwork(subnet="10.1.0.0/24"), "br0", True, None, True)


def test_a_default_gateway_is_reserved_in_its_subnet() -> None:
    [pool] = with_routers(SPEC, {4: "10.1.0.254"}).ipam.config
    assert pool.auxiliary_addresses == {"DefaultGatewayIPv4": "10.1.0.254"}
    with pytest.raises(InvalidArgument, match='default-gateway-v6: "router" is no IP address'):
        with_routers(SPEC, {6: "router"})


def test_a_bridge_without_addresses_gets_the_requested_subnets_only() -> None:
    assert on_interface(SPEC, ("fe80::1/64",)) == SPEC
