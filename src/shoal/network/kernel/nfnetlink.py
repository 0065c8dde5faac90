"""nftables transactions as netlink messages: changes to one table that are applied together or not at all.

Starting the `nft` program takes 24 ms, a batch built here 0.35 ms, so whatever changes while tasks come and go is
written this way. Whole rulesets, loaded once at start, are text for `nft` (see nft.py). Rules are lists of expressions,
which nft_expressions.py encodes. The numbers are those of linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence

from shoal.network.kernel.netlink import (
    APPEND,
    CREATE,
    EXCLUSIVE,
    Socket,
    attribute,
    attributes,
    encode_batch,
    nest,
    text,
)

SUBSYSTEM = 10
NEW_TABLE, DELETE_TABLE, NEW_CHAIN, DELETE_CHAIN = 0, 2, 3, 5
NEW_RULE, GET_RULE, DELETE_RULE = 6, 7, 8
NEW_SET, DELETE_SET, NEW_ELEMENT, GET_ELEMENT, DELETE_ELEMENT = 9, 11, 12, 13, 14
# families of tables, beside AF_INET and AF_INET6: both versions of IP, and hooks of one device
FAMILY_INET, FAMILY_NETDEV = 1, 5
HOOK_INPUT, HOOK_OUTPUT, HOOK_POSTROUTING, PRIORITY_NAT, POLICY_ACCEPT = 1, 3, 4, -100, 1
HOOK_PREROUTING, PRIORITY_RAW, POLICY_DROP = 0, -300, 0

# attributes of tables, chains, rules, sets and elements
TABLE_NAME = 1
CHAIN_NAME, CHAIN_HOOK, CHAIN_POLICY, CHAIN_TYPE = 3, 4, 5, 7
HOOK_NUMBER, HOOK_PRIORITY = 1, 2
RULE_CHAIN, RULE_EXPRESSIONS = 2, 4
SET_NAME, SET_FLAGS, SET_KEY_TYPE, SET_KEY_BYTES, SET_DATA_TYPE, SET_DATA_BYTES, SET_ID, SET_USER_DATA = (
    2, 3, 4, 5, 6, 7, 10, 13,
)  # fmt: skip
SET_DESCRIPTION, DESCRIPTION_SIZE = 9, 1
ELEMENTS_SET_NAME, ELEMENTS_LIST, ELEMENTS_SET_ID = 2, 3, 4
LIST_ITEM = 1
ELEMENT_KEY, ELEMENT_DATA, ELEMENT_TIMEOUT = 1, 2, 4
DATA_VALUE, DATA_VERDICT = 1, 2
VERDICT_CODE, VERDICT_CHAIN = 1, 2

# types of keys and values, as `nft` numbers them; a concatenation shifts the first type by TYPE_BITS
TYPE_VERDICT, TYPE_INTEGER, TYPE_IPV4, TYPE_IPV6, TYPE_MARK, TYPE_BITS = 0xFFFFFF00, 4, 7, 8, 19, 6
SET_ANONYMOUS, SET_CONSTANT, SET_MAP, SET_TIMEOUT, SET_DYNAMIC = 0x1, 0x2, 0x8, 0x10, 0x20
TYPE_NF_PROTO = 2
ACCEPT = nest(DATA_VERDICT, attribute(VERDICT_CODE, struct.pack(">I", POLICY_ACCEPT)))
VERDICT_GOTO = -4 & 0xFFFFFFFF
# the kernel puts a number in the place of %d
ANONYMOUS_MAP = b"__map%d\0"
# tells `nft list` that keys are in host byte order; without it 1 is shown as 16777216
HOST_BYTE_ORDER = bytes([0, 4]) + struct.pack("=I", 1)
MAX_ELEMENTS_PER_MESSAGE = 1000


def big_endian(number: int) -> bytes:
    """Encode a number of 32 bits, as nftables has nearly all of them."""
    return struct.pack(">I", number & 0xFFFFFFFF)


def value(raw: bytes) -> bytes:
    """Encode a key or value as the data of an element or expression."""
    return attribute(DATA_VALUE, raw)


def goto(chain: str) -> bytes:
    """Encode the verdict `goto CHAIN` as the data of an element or expression."""
    return nest(DATA_VERDICT, attribute(VERDICT_CODE, big_endian(VERDICT_GOTO)), attribute(VERDICT_CHAIN, text(chain)))


def element(key: bytes, data: bytes | None = None) -> bytes:
    """Encode an element of a set or, with data, of a map."""
    return nest(LIST_ITEM, nest(ELEMENT_KEY, value(key)), *([] if data is None else [nest(ELEMENT_DATA, data)]))


def expiring_element(key: bytes, timeout_ms: int) -> bytes:
    """Encode an element of a set with the flag `timeout`."""
    return nest(LIST_ITEM, nest(ELEMENT_KEY, value(key)), attribute(ELEMENT_TIMEOUT, struct.pack(">Q", timeout_ms)))


class Batch:
    """One transaction on one table of a network namespace."""

    def __init__(self, table: str, family: int = socket.AF_INET) -> None:
        self._header = struct.pack(">BBH", family, 0, 0) + attribute(TABLE_NAME, text(table))
        self._commands: list[tuple[int, int, bytes]] = []
        self._set_id = 0

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to apply."""
        return not self._commands

    def _add(self, kind: int, flags: int, *parts: bytes) -> None:
        self._commands.append((kind, flags, self._header + b"".join(parts)))

    def finish(self) -> tuple[bytes, int]:
        """Return the encoded batch, and the sequence number whose acknowledgement means that it was applied."""
        return encode_batch(SUBSYSTEM, self._commands)

    def add_table(self, must_be_new: bool = False) -> None:
        """Add the table. `must_be_new`: fail if it exists."""
        self._add(NEW_TABLE, CREATE | EXCLUSIVE if must_be_new else CREATE)

    def delete_table(self) -> None:
        """Delete the table with everything in it."""
        self._add(DELETE_TABLE, 0)

    def add_chain(self, name: str) -> None:
        """Add a chain that others jump to."""
        self._add(NEW_CHAIN, CREATE, attribute(CHAIN_NAME, text(name)))

    def add_nat_chain(self, name: str, priority: int = PRIORITY_NAT, hook_number: int = HOOK_OUTPUT) -> None:
        """Add a base chain: `type nat hook HOOK priority PRIORITY; policy accept;`."""
        self._add_base_chain(name, "nat", hook_number, priority, POLICY_ACCEPT)

    def add_dropping_chain(self, name: str, hook_number: int) -> None:
        """Add a base chain: `type filter hook HOOK priority raw; policy drop;`."""
        self._add_base_chain(name, "filter", hook_number, PRIORITY_RAW, POLICY_DROP)

    def _add_base_chain(self, name: str, type_name: str, hook_number: int, priority: int, policy_number: int) -> None:
        hook = attribute(HOOK_NUMBER, big_endian(hook_number)), attribute(HOOK_PRIORITY, big_endian(priority))
        policy, kind = attribute(CHAIN_POLICY, big_endian(policy_number)), attribute(CHAIN_TYPE, text(type_name))
        self._add(NEW_CHAIN, CREATE, attribute(CHAIN_NAME, text(name)), nest(CHAIN_HOOK, *hook), policy, kind)

    def flush_chain(self, name: str) -> None:
        """Delete all rules of a chain."""
        self._add(DELETE_RULE, 0, attribute(RULE_CHAIN, text(name)))

    def delete_chain(self, name: str) -> None:
        """Delete an empty chain."""
        self._add(DELETE_CHAIN, 0, attribute(CHAIN_NAME, text(name)))

    def add_rule(self, chain: str, *expressions: bytes) -> None:
        """Append a rule to a chain."""
        rule = attribute(RULE_CHAIN, text(chain)), nest(RULE_EXPRESSIONS, *expressions)
        self._add(NEW_RULE, CREATE | APPEND, *rule)

    def _add_set(self, name: bytes, flags: int, key: tuple[int, int], *parts: bytes) -> int:
        self._set_id += 1
        self._add(
            NEW_SET,
            CREATE,
            attribute(SET_NAME, name),
            attribute(SET_FLAGS, big_endian(flags)),
            attribute(SET_KEY_TYPE, big_endian(key[0])),
            attribute(SET_KEY_BYTES, big_endian(key[1])),
            *parts,
            attribute(SET_ID, big_endian(self._set_id)),
        )
        return self._set_id

    def add_set(self, name: str, key: tuple[int, int], flags: int = 0) -> None:
        """Add a set. `key`: type and length in bytes."""
        self._add_set(text(name), flags, key)

    def add_dynamic_set(self, name: str, key: tuple[int, int], max_elements: int) -> None:
        """Add a set that rules fill."""
        size = nest(SET_DESCRIPTION, attribute(DESCRIPTION_SIZE, big_endian(max_elements)))
        self._add_set(text(name), SET_DYNAMIC, key, size)

    def add_map(self, name: str, key: tuple[int, int], data: tuple[int, int]) -> None:
        """Add a map. `key`, `data`: type and length in bytes of each."""
        data_type, data_bytes = attribute(SET_DATA_TYPE, big_endian(data[0])), big_endian(data[1])
        self._add_set(text(name), SET_MAP, key, data_type, attribute(SET_DATA_BYTES, data_bytes))

    def add_address_list(self, addresses: Sequence[str]) -> int:
        """Add the anonymous map `{ 0 : ADDRESS, 1 : ADDRESS, … }` for the next rule; return its id in this batch."""
        data = attribute(SET_DATA_TYPE, big_endian(TYPE_IPV4)), attribute(SET_DATA_BYTES, big_endian(4))
        flags = SET_ANONYMOUS | SET_CONSTANT | SET_MAP
        set_id = self._add_set(
            ANONYMOUS_MAP, flags, (TYPE_INTEGER, 4), *data, attribute(SET_USER_DATA, HOST_BYTE_ORDER)
        )
        elements = [
            element(struct.pack("=I", index), value(socket.inet_aton(address)))
            for index, address in enumerate(addresses)
        ]
        self._add_elements(ANONYMOUS_MAP, elements, attribute(ELEMENTS_SET_ID, big_endian(set_id)))
        return set_id

    def add_elements(self, name: str, elements: Sequence[bytes]) -> None:
        """Add elements to a set or map."""
        self._add_elements(text(name), elements)

    def delete_elements(self, name: str, elements: Sequence[bytes]) -> None:
        """Delete elements from a set or map; each must be there."""
        self._add_elements(text(name), elements, command=(DELETE_ELEMENT, 0))

    def flush_set(self, name: str) -> None:
        """Delete all elements of a set."""
        self._add(DELETE_ELEMENT, 0, attribute(ELEMENTS_SET_NAME, text(name)))

    def _add_elements(
        self, name: bytes, elements: Sequence[bytes], *parts: bytes, command: tuple[int, int] = (NEW_ELEMENT, CREATE)
    ) -> None:
        for first in range(0, len(elements), MAX_ELEMENTS_PER_MESSAGE):
            listed = nest(ELEMENTS_LIST, *elements[first : first + MAX_ELEMENTS_PER_MESSAGE])
            self._add(*command, attribute(ELEMENTS_SET_NAME, name), *parts, listed)


def commit(channel: Socket, batch: Batch) -> None:
    """Apply a batch. Raises OSError if the kernel refuses it; nothing was applied then."""
    channel.send_batch(*batch.finish())


def count_rules(channel: Socket, family: int, table: str) -> int:
    """Return how many rules a table has, 0 if there is no such table."""
    body = struct.pack(">BBH", family, 0, 0) + attribute(TABLE_NAME, text(table))
    return sum(1 for _ in channel.dump(SUBSYSTEM << 8 | GET_RULE, body))


def has_element(channel: Socket, family: int, table: str, name: str, key: bytes) -> bool:
    """Whether there is such a set, and it has a key."""
    body = _set_request(family, table, name) + nest(ELEMENTS_LIST, element(key))
    return channel.request(SUBSYSTEM << 8 | GET_ELEMENT, body) is not None


def is_set_empty(channel: Socket, family: int, table: str, name: str) -> bool:
    """Raises OSError if there is no such set."""
    bodies = list(channel.dump(SUBSYSTEM << 8 | GET_ELEMENT, _set_request(family, table, name)))
    return not any(dict(attributes(body[4:])).get(ELEMENTS_LIST) for body in bodies)


def _set_request(family: int, table: str, name: str) -> bytes:
    names = attribute(TABLE_NAME, text(table)) + attribute(ELEMENTS_SET_NAME, text(name))
    return struct.pack(">BBH", family, 0, 0) + names
