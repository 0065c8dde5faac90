"""What the administrator of a node has set for all of its networks."""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.netstate import GatewayNetwork
from shoal.model.specs import NetworkSpec


class AddressPool(Struct):
    """Addresses for networks without a requested subnet: `base` is divided into subnets with masks of `size`."""

    base: str
    size: int


class NetworkDefaults(Struct):
    """Settings for the node's own networks.

    Attributes:
        bridge: the subnet of the predefined bridge, if set.
        has_bridge: False: containers on the predefined bridge get no interface, unless `own_bridge` is set.
        own_bridge: the predefined bridge as a network of its own kind (core/standalone/own_bridge.py).
        routers: other hosts that are the gateways of its containers, by version of IP.
        pools: for new networks and the predefined bridge; empty: as in Docker.
        options: driver options of new networks, by driver.
        publish_at: the node's address on which ports are published if none is given; empty: all.
        allows_direct_routing: other hosts reach published ports at the containers' addresses, too.
    """

    bridge: GatewayNetwork = GatewayNetwork()
    has_bridge: bool = True
    own_bridge: NetworkSpec | None = None
    routers: dict[int, str] = {}
    pools: tuple[AddressPool, ...] = ()
    options: dict[str, dict[str, str]] = {}
    publish_at: str = ""
    allows_direct_routing: bool = False
