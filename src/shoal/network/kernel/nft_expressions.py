"""Expressions, of which nftables rules are made; each function's docstring shows the `nft` text that it stands for.

An expression loads a value into a register, compares a register, or acts on one. The registers overlap: REGISTER_1 and
REGISTER_2 have 16 bytes each, and the same room is numbered in pieces of 4 bytes from REGISTER_32_0 on. So a key that
concatenates an address and a number is an address in REGISTER_32_0 and the number in the piece behind it. The numbers
are those of linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

from shoal.network.kernel.netlink import attribute, nest, text
from shoal.network.kernel.nfnetlink import LIST_ITEM, big_endian, value

REGISTER_VERDICT, REGISTER_1, REGISTER_2, REGISTER_32_0 = 0, 1, 2, 8
META_NFPROTO, META_L4PROTO = 15, 16
NETWORK_HEADER, TRANSPORT_HEADER = 1, 2
NUMGEN_INCREMENTAL, NUMGEN_RANDOM = 0, 1
REJECT_TCP_RESET, REJECT_ICMPX, ICMPX_PORT_UNREACHABLE = 1, 2, 1
_COMPARE_EQUAL, _JENKINS_HASH, _DESTINATION_NAT, _ADD = 0, 0, 1, 0


def _expression(name: str, *parts: bytes) -> bytes:
    return nest(LIST_ITEM, attribute(1, text(name)), nest(2, *parts))


def _numbers(*numbers: int | None) -> bytes:
    """Encode an expression's attributes, which are numbered from 1; None leaves one out."""
    return b"".join(attribute(kind, big_endian(each)) for kind, each in enumerate(numbers, 1) if each is not None)


def equals(raw: bytes) -> bytes:
    """Encode `== VALUE`, of what is in register 1."""
    return _expression("cmp", _numbers(REGISTER_1, _COMPARE_EQUAL), nest(3, value(raw)))


def meta(key: int) -> bytes:
    """Load `meta KEY` into register 1."""
    return _expression("meta", _numbers(REGISTER_1, key))


def meta_equals(key: int, number: int) -> bytes:
    """Encode `meta KEY NUMBER`, for keys of one byte."""
    return meta(key) + equals(bytes([number]))


def payload(header: int, offset: int, length: int, register: int = REGISTER_1) -> bytes:
    """Load a field of a packet's header, such as `ip daddr`."""
    return _expression("payload", _numbers(register, header, offset, length))


def numgen(kind: int, modulus: int, register: int) -> bytes:
    """Encode `numgen inc|random mod MODULUS`."""
    return _expression("numgen", _numbers(register, modulus, kind, 0))


def jhash(source: int, length: int, modulus: int, seed: int, register: int) -> bytes:
    """Encode `jhash FIELD mod MODULUS seed SEED`, of a field that is in the register `source`."""
    return _expression("hash", _numbers(source, register, length, modulus, seed, None, _JENKINS_HASH))


def lookup(name: str | bytes, source: int, target: int | None = None, set_id: int | None = None) -> bytes:
    """Encode `@NAME`, whether a set has a key, or `map @NAME`, which loads the value into `target`.

    Args:
        name: of the set or map.
        source: the register with the key.
        target: for the value; REGISTER_VERDICT carries the value out (`vmap @NAME`).
        set_id: of a map that the same batch makes.
    """
    set_name = attribute(1, text(name) if isinstance(name, str) else name)
    return _expression("lookup", set_name, _numbers(None, source, target, set_id))


def add_to_set(name: str, source: int) -> bytes:
    """Encode `add @NAME { KEY }`, of a key in the register `source`. If the set is full, the rule ends here."""
    return _expression("dynset", attribute(1, text(name)), _numbers(None, None, _ADD, source))


def immediate(data: bytes, register: int) -> bytes:
    """Load a constant, or carry out a verdict: `data` is made by nfnetlink's `value` or `goto`."""
    return _expression("immediate", _numbers(register), nest(2, data))


def dnat(family: int, address: int, port: int | None = None) -> bytes:
    """Encode `dnat to ADDRESS:PORT`, both from registers."""
    return _expression("nat", _numbers(_DESTINATION_NAT, family, address, None, port))


def reject(kind: int, code: int = 0) -> bytes:
    """Encode `reject with tcp reset`, or `reject with icmpx CODE`."""
    return _expression("reject", _numbers(kind), attribute(2, bytes([code])))
