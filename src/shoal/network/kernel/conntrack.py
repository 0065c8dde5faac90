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
PROTOCOL_NUMBER, PORT_SOURCE, PORT_DESTINATION = 1, 2, 3
PROTOCOL_INFO, INFO_TCP, TCP_STATE = 4, 1, 1
TCP_SYN_SENT, TCP_ESTABLISHED = b"\x01", b"\x03"
STATISTICS_ENTRIES = 1
TCP, UDP = 6, 17
DELETIONS_PER_SEND = 64


class Flow(Struct):
    """A tracked flow: its original destination (port 0 if the protocol has none), and who replies to it.

    `source`, `translated_source`: the client's address and port, as it sends them and as the replies have them.
    """

    protocol: int
    destination_address: str
    destination_port: int
    replying_address: str
    has_reply: bool
    source: tuple[str, int]
    translated_source: tuple[str, int]
    is_established: bool


def _tuple(data: bytes) -> tuple[dict[int, bytes], dict[int, bytes]]:
    parts = dict(attributes(data))
    return dict(attributes(parts.get(TUPLE_ADDRESSES, b""))), dict(attributes(parts.get(TUPLE_PROTOCOL, b"")))


def _address(addresses: dict[int, bytes], kind: int, kind_6: int) -> str:
    if kind in addresses:
        return socket.inet_ntop(socket.AF_INET, addresses[kind])
    return socket.inet_ntop(socket.AF_INET6, addresses[kind_6])


def _port(protocol: dict[int, bytes], kind: int) -> int:
    return int.from_bytes(protocol.get(kind, b""), "big")


def _flow(values: dict[int, bytes]) -> Flow:
    addresses, protocol = _tuple(values[TUPLE_ORIGINAL])
    reply, reply_protocol = _tuple(values[TUPLE_REPLY])
    tcp = dict(attributes(values.get(PROTOCOL_INFO, b""))).get(INFO_TCP, b"")
    return Flow(
        protocol=protocol.get(PROTOCOL_NUMBER, b"\0")[0],
        destination_address=_address(addresses, ADDRESS_DESTINATION, ADDRESS_6_DESTINATION),
        destination_port=_port(protocol, PORT_DESTINATION),
        replying_address=_address(reply, ADDRESS_SOURCE, ADDRESS_6_SOURCE),
        has_reply=bool(struct.unpack(">I", values[STATUS])[0] & SEEN_REPLY),
        source=(_address(addresses, ADDRESS_SOURCE, ADDRESS_6_SOURCE), _port(protocol, PORT_SOURCE)),
        translated_source=(
            _address(reply, ADDRESS_DESTINATION, ADDRESS_6_DESTINATION),
            _port(reply_protocol, PORT_DESTINATION),
        ),
        is_established=dict(attributes(tcp)).get(TCP_STATE) == TCP_ESTABLISHED,
    )


def count(channel: Socket) -> int:
    """Return how many flows the namespace tracks. Cheap, whereas listing them walks those of every namespace."""
    response = channel.request(SUBSYSTEM << 8 | GET_STATISTICS, struct.pack(">BBH", socket.AF_UNSPEC, 0, 0))
    if response is None:
        return 1
    entries = dict(attributes(response[4:])).get(STATISTICS_ENTRIES)
    return 1 if entries is None else int(struct.unpack(">I", entries)[0])


def delete_udp_flows(channel: Socket, is_stale: Callable[[Flow], bool]) -> int:
    """Delete the stale UDP flows over IPv4; return how many."""
    return len(delete_flows(channel, lambda flow: flow.protocol == UDP and is_stale(flow), socket.AF_INET))


def delete_connections(channel: Socket, is_stale: Callable[[Flow], bool]) -> list[Flow]:
    """Delete the stale established TCP flows over IPv4, and return them."""
    state = attribute(TCP_STATE, TCP_ESTABLISHED)
    return delete_flows(channel, lambda flow: flow.is_established and is_stale(flow), socket.AF_INET, state)


def delete_attempts(channel: Socket, is_stale: Callable[[Flow], bool]) -> None:
    """Delete the stale TCP flows over IPv4 whose SYN is unanswered."""
    state = attribute(TCP_STATE, TCP_SYN_SENT)
    delete_flows(channel, lambda flow: not flow.has_reply and is_stale(flow), socket.AF_INET, state)


def delete_flows(
    channel: Socket, is_stale: Callable[[Flow], bool], family: int = socket.AF_UNSPEC, containing: bytes = b""
) -> list[Flow]:
    """Delete the stale flows of one address family or of both, and return them.

    `containing`: bytes that the message of every stale flow has. That spares decoding the many others on a busy node.
    """
    if not count(channel):
        return []
    deletions, deleted = [], []
    for body in channel.dump(SUBSYSTEM << 8 | GET, struct.pack(">BBH", family, 0, 0)):
        if containing not in body:
            continue
        values = dict(attributes(body[4:]))
        flow = _flow(values)
        if not is_stale(flow):
            continue
        deleted.append(flow)
        # the first byte is the family of the flow
        request = body[:1] + bytes(3) + attribute(TUPLE_ORIGINAL | NESTED, values[TUPLE_ORIGINAL])
        for kind in (ZONE, IDENTITY):
            if kind in values:
                request += attribute(kind, values[kind])
        deletions.append(Message(SUBSYSTEM << 8 | DELETE, 0, request, (errno.ENOENT,)))
    for first in range(0, len(deletions), DELETIONS_PER_SEND):
        channel.execute(deletions[first : first + DELETIONS_PER_SEND])
    return deleted
