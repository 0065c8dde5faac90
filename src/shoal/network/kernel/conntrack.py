"""Deletes flows from connection tracking over ctnetlink, as the program `conntrack` does.

The numbers are those of linux/netfilter/nfnetlink_conntrack.h.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Callable

from shoal.model.base import Struct
from shoal.network.kernel.netlink import NESTED, Message, Socket, attribute, attributes

SUBSYSTEM, GET, DELETE, GET_STATISTICS = 1, 1, 2, 5
TUPLE_ORIGINAL, TUPLE_REPLY, STATUS, IDENTITY, ZONE = 1, 2, 3, 12, 18
SEEN_REPLY = 2
TUPLE_ADDRESSES, TUPLE_PROTOCOL = 1, 2
ADDRESS_SOURCE, ADDRESS_DESTINATION, ADDRESS_6_SOURCE, ADDRESS_6_DESTINATION = 1, 2, 3, 4
PROTOCOL_NUMBER, PORT_DESTINATION = 1, 3
STATISTICS_ENTRIES = 1
TCP, UDP = 6, 17
DELETIONS_PER_SEND = 64


class Flow(Struct):
    """A tracked flow: its original destination (port 0 if the protocol has none), and who replies to it."""

    protocol: int
    destination_address: str
    destination_port: int
    replying_address: str
    has_reply: bool


def _tuple(data: bytes) -> tuple[dict[int, bytes], dict[int, bytes]]:
    parts = dict(attributes(data))
    return dict(attributes(parts.get(TUPLE_ADDRESSES, b""))), dict(attributes(parts.get(TUPLE_PROTOCOL, b"")))


def _address(addresses: dict[int, bytes], kind: int, kind_6: int) -> str:
    if kind in addresses:
        return socket.inet_ntop(socket.AF_INET, addresses[kind])
    return socket.inet_ntop(socket.AF_INET6, addresses[kind_6])


def count(channel: Socket) -> int:
    """Return how many flows the namespace tracks. Cheap, whereas listing them walks those of every namespace."""
    response = channel.request(SUBSYSTEM << 8 | GET_STATISTICS, struct.pack(">BBH", socket.AF_UNSPEC, 0, 0))
    if response is None:
        return 1
    entries = dict(attributes(response[4:])).get(STATISTICS_ENTRIES)
    return 1 if entries is None else int(struct.unpack(">I", entries)[0])


def delete_udp_flows(channel: Socket, is_stale: Callable[[Flow], bool]) -> int:
    """Delete the stale UDP flows over IPv4; return how many."""
    return delete_flows(channel, lambda flow: flow.protocol == UDP and is_stale(flow), socket.AF_INET)


def delete_flows(channel: Socket, is_stale: Callable[[Flow], bool], family: int = socket.AF_UNSPEC) -> int:
    """Delete the stale flows of one address family or of both; return how many."""
    if not count(channel):
        return 0
    deletions = []
    for body in channel.dump(SUBSYSTEM << 8 | GET, struct.pack(">BBH", family, 0, 0)):
        values = dict(attributes(body[4:]))
        addresses, protocol = _tuple(values[TUPLE_ORIGINAL])
        reply, _ = _tuple(values[TUPLE_REPLY])
        port = protocol.get(PORT_DESTINATION)
        flow = Flow(
            protocol=protocol.get(PROTOCOL_NUMBER, b"\0")[0],
            destination_address=_address(addresses, ADDRESS_DESTINATION, ADDRESS_6_DESTINATION),
            destination_port=0 if port is None else struct.unpack(">H", port)[0],
            replying_address=_address(reply, ADDRESS_SOURCE, ADDRESS_6_SOURCE),
            has_reply=bool(struct.unpack(">I", values[STATUS])[0] & SEEN_REPLY),
        )
        if not is_stale(flow):
            continue
        # the first byte is the family of the flow
        request = body[:1] + bytes(3) + attribute(TUPLE_ORIGINAL | NESTED, values[TUPLE_ORIGINAL])
        for kind in (ZONE, IDENTITY):
            if kind in values:
                request += attribute(kind, values[kind])
        deletions.append(Message(SUBSYSTEM << 8 | DELETE, 0, request, (errno.ENOENT,)))
    for first in range(0, len(deletions), DELETIONS_PER_SEND):
        channel.execute(deletions[first : first + DELETIONS_PER_SEND])
    return len(deletions)
