"""What a gateway needs of the ingress sandbox. Blocking."""

from __future__ import annotations

import contextlib

from shoal.model.routes import WEBSOCKET_SOURCE_PORTS
from shoal.network.kernel import namespace, nft, rtnetlink
from shoal.network.kernel.netlink import ROUTE, Socket
from shoal.network.routes.layout import WEBSOCKET_SOURCE
from shoal.network.routes.place import GatewayPlace

TABLE = "shoal_gateway"
# The last retransmission comes after 13 s, which outlasts a blip. A dead node is given up after 25 s, not 15 minutes.
RETRANSMISSIONS = ("net/ipv4/tcp_retries2", "6")
# HAProxy could choose from these ports itself, but two routes to one task would choose the same
_RULES = f"""\
    ip saddr {WEBSOCKET_SOURCE} meta l4proto tcp masquerade to :{WEBSOCKET_SOURCE_PORTS[0]}-{WEBSOCKET_SOURCE_PORTS[-1]}
"""


def prepare(place: GatewayPlace) -> None:
    """Raises Unavailable, OSError."""
    with namespace.entered(place.sandbox, place.host), contextlib.closing(Socket(ROUTE)) as links:
        namespace.write_sysctl(*RETRANSMISSIONS)
        links.execute([rtnetlink.add_address(rtnetlink.LOOPBACK_INDEX, WEBSOCKET_SOURCE, 32)])
        nft.load(place.nft_command, nft.replace_table("ip", TABLE, nft.nat_chains("postrouting", 99, _RULES)))
