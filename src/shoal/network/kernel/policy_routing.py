"""Routing rules, routes in other tables than the main one, and next hops without a route of their own (IPv4).

Encodes rtnetlink messages. The numbers are those of linux/rtnetlink.h and linux/fib_rules.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv4Network

from shoal.network.kernel.netlink import CREATE, EXCLUSIVE, REPLACE, Message, Socket, attribute, attributes
from shoal.network.kernel.rtnetlink import (
    DELROUTE,
    GETROUTE,
    IGNORE_EXISTING,
    IGNORE_MISSING,
    NEWROUTE,
    PROTOCOL_STATIC,
    ROUTE_DESTINATION,
    ROUTE_DEVICE,
    ROUTE_GATEWAY,
    SCOPE_UNIVERSE,
    TABLE_MAIN,
    UNICAST,
)

NEWRULE, DELRULE = 32, 33
RULE_DESTINATION, RULE_SOURCE, RULE_PRIORITY, RULE_MARK, RULE_TABLE, RULE_MASK = 1, 2, 6, 10, 15, 16
TO_TABLE = 1
ROUTE_TABLE = 15
NEXT_HOP_ONLINK = 4
EVERYWHERE = "0.0.0.0/0"


def _rule(table: int, mark: int, mask: int, priority: int) -> bytes:
    body = struct.pack("=BBBBBBBBI", socket.AF_INET, 0, 0, 0, 0, 0, 0, TO_TABLE, 0)
    numbers = (RULE_PRIORITY, priority), (RULE_MARK, mark), (RULE_MASK, mask), (RULE_TABLE, table)
    return body + b"".join(attribute(kind, struct.pack("=I", number)) for kind, number in numbers)


def add_rule(table: int, mark: int, mask: int, priority: int) -> Message:
    """Look up packets with a mark in a table (`ip rule add pref … fwmark MARK/MASK lookup TABLE`)."""
    return Message(NEWRULE, CREATE | EXCLUSIVE, _rule(table, mark, mask, priority), IGNORE_EXISTING)


def delete_rule(table: int, mark: int, mask: int, priority: int) -> Message:
    """Undo `add_rule`. Ignores that there is no such rule."""
    return Message(DELRULE, 0, _rule(table, mark, mask, priority), IGNORE_MISSING)


def _source_rule(source: str, table: int, priority: int, destination: str = EVERYWHERE) -> bytes:
    subnet = IPv4Network(destination, strict=False)
    body = struct.pack("=BBBBBBBBI", socket.AF_INET, subnet.prefixlen, 32, 0, 0, 0, 0, TO_TABLE, 0)
    if subnet.prefixlen:
        body += attribute(RULE_DESTINATION, subnet.network_address.packed)
    numbers = (RULE_PRIORITY, priority), (RULE_TABLE, table)
    body += b"".join(attribute(kind, struct.pack("=I", number)) for kind, number in numbers)
    return body + attribute(RULE_SOURCE, socket.inet_aton(source))


def add_source_rule(source: str, table: int, priority: int, destination: str = EVERYWHERE) -> Message:
    """Look up packets from an address in a table (`ip rule add pref … from SOURCE to DESTINATION lookup TABLE`)."""
    return Message(NEWRULE, CREATE | EXCLUSIVE, _source_rule(source, table, priority, destination), IGNORE_EXISTING)


def delete_source_rule(source: str, table: int, priority: int) -> Message:
    """Undo `add_source_rule`. Ignores that there is no such rule."""
    return Message(DELRULE, 0, _source_rule(source, table, priority), IGNORE_MISSING)


def _route(destination: str | None, gateway: str, index: int, table: int) -> bytes:
    bits = 0 if destination is None else 32
    body = struct.pack(
        "=BBBBBBBBI",
        socket.AF_INET, bits, 0, 0, 0, PROTOCOL_STATIC, SCOPE_UNIVERSE, UNICAST, NEXT_HOP_ONLINK,
    )  # fmt: skip
    body += attribute(ROUTE_TABLE, struct.pack("=I", table))
    if destination is not None:
        body += attribute(ROUTE_DESTINATION, socket.inet_aton(destination))
    return (
        body + attribute(ROUTE_GATEWAY, socket.inet_aton(gateway)) + attribute(ROUTE_DEVICE, struct.pack("=I", index))
    )


def set_onlink_route(destination: str | None, gateway: str, index: int, table: int = TABLE_MAIN) -> Message:
    """Route an address (None: everything) through a next hop that is on the link, although no route says so."""
    return Message(NEWROUTE, CREATE | REPLACE, _route(destination, gateway, index, table))


def delete_onlink_route(destination: str | None, gateway: str, index: int, table: int = TABLE_MAIN) -> Message:
    """Undo `set_onlink_route`. Ignores that there is no such route."""
    return Message(DELROUTE, 0, _route(destination, gateway, index, table), IGNORE_MISSING)


def routes_through(channel: Socket, index: int) -> Iterator[tuple[str, str]]:
    """Yield the destination and next hop of the main table's routes to single addresses through a link."""
    for body in channel.dump(GETROUTE, struct.pack("=BBBBBBBBI", socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)):
        values = dict(attributes(body[12:]))
        is_whole = {ROUTE_DEVICE, ROUTE_DESTINATION, ROUTE_GATEWAY} <= values.keys()
        if is_whole and body[1] == 32 and body[4] == TABLE_MAIN and _number(values[ROUTE_DEVICE]) == index:
            yield socket.inet_ntoa(values[ROUTE_DESTINATION]), socket.inet_ntoa(values[ROUTE_GATEWAY])


def _number(raw: bytes) -> int:
    return int(struct.unpack("=I", raw)[0])
