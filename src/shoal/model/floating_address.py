"""Who holds the swarm's floating address, and the messages that lease it.

A lease counts from the moment at which the node received the *previous* message, and between the two the leader proves
that it still leads. So every lease of an earlier leader began before the present one was elected.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.records import RecordKind

LEASE_SECONDS = 6.0
# The kernel removes an address up to 1.25 s after its lifetime (ADDRCONF_TIMER_FUZZ and _MAX), and clocks drift.
CERTAIN_END_SECONDS = LEASE_SECONDS + 1.5


class Holder(Struct):
    """Only this node can have a lease. `number` rises with each write of the choice.

    `node_addresses`: its own, for the job. `obstacle`: why there is none, or why it lacks the address.
    """

    node_id: str = ""
    address: str = ""
    number: int = 0
    node_addresses: tuple[str, ...] = ()
    obstacle: str = ""


HOLDERS = RecordKind("floating-address", Holder)
HOLDER_KEY = "swarm"


class AddressRequest(Struct, tag="address-request"):
    """Asks whether a node could hold `address`, which is empty if the swarm only has a job.

    `grants`: the id of the previous request, if the node gets a lease. `releases`: it must give the address up.
    `is_routed`: a provider brings the packets, so the address needn't be in a subnet of the node.
    """

    id: str
    address: str = ""
    is_routed: bool = False
    grants: str = ""
    releases: bool = False


class AddressResponse(Struct, tag="address-response"):
    """`node_addresses`: those that the host has apart from the floating one."""

    id: str
    node_addresses: tuple[str, ...] = ()
    obstacle: str = ""
