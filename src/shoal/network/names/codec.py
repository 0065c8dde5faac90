"""Parses DNS queries and builds their answers. Pure.

Written for speed: queries are parsed by hand, and an answer repeats the question and points to its name. No input
raises an exception: what is not a query is ignored, and a malformed one is refused.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import NamedTuple

HEADER_BYTES = 12
MIN_UDP_BYTES, MAX_UDP_BYTES, MAX_TCP_BYTES = 512, 4096, 65535
MAX_NAME_BYTES, MAX_LABEL_BYTES = 255, 63

A, PTR, AAAA, OPT, ANY = 1, 12, 28, 41, 255
INTERNET = 1
NO_ERROR, FORMAT_ERROR, SERVER_FAILURE, NO_SUCH_NAME, NOT_IMPLEMENTED, REFUSED = 0, 1, 2, 3, 4, 5

_RESPONSE, _OPCODE, _TRUNCATED, _RECURSION_DESIRED, _RECURSION_AVAILABLE = 0x80, 0x78, 0x02, 0x01, 0x80
_COUNTS = struct.Struct(">HHHH")
_TYPE_AND_CLASS = struct.Struct(">HH")
_OPT_HEADER = struct.Struct(">BHHIH")
# a compressed name: the one in the question
_POINTER = b"\xc0\x0c"
_RECORD = struct.Struct(">HHIH")
# this side accepts UDP messages of up to 4096 bytes, EDNS version 0
_OWN_OPT = _OPT_HEADER.pack(0, OPT, MAX_UDP_BYTES, 0, 0)


class Question(NamedTuple):
    """The question in a query.

    `name`: in lower case, labels joined by dots, without a final dot. `end`: the offset behind the question.
    `udp_bytes`: the largest answer that the client accepts over UDP. `has_options`: the client uses EDNS, so the answer
    must, too.
    """

    name: bytes
    kind: int
    class_: int
    end: int
    udp_bytes: int
    has_options: bool


class Refusal(NamedTuple):
    """A query that gets an error code as its answer."""

    code: int


def parse(query: bytes) -> Question | Refusal | None:
    """Parse a query. None: no answer is due, because it is too short or is itself an answer."""
    if len(query) < HEADER_BYTES or query[2] & _RESPONSE:
        return None
    if query[2] & _OPCODE:
        return Refusal(NOT_IMPLEMENTED)
    questions, answers, authorities, additional = _COUNTS.unpack_from(query, 4)
    if questions != 1:
        return Refusal(FORMAT_ERROR)
    found = _parse_name(query)
    if found is None or found[1] + _TYPE_AND_CLASS.size > len(query):
        return Refusal(FORMAT_ERROR)
    name, offset = found
    kind, class_ = _TYPE_AND_CLASS.unpack_from(query, offset)
    end = offset + _TYPE_AND_CLASS.size
    udp_bytes, has_options = MIN_UDP_BYTES, False
    if additional and not answers and not authorities and end < len(query):
        if end + _OPT_HEADER.size > len(query):
            return Refusal(FORMAT_ERROR)
        root, record, size, _, _ = _OPT_HEADER.unpack_from(query, end)
        if root == 0 and record == OPT:
            udp_bytes, has_options = min(max(size, MIN_UDP_BYTES), MAX_UDP_BYTES), True
    return Question(name, kind, class_, end, udp_bytes, has_options)


def _parse_name(query: bytes) -> tuple[bytes, int] | None:
    """Return the question's name and the offset behind it. None if it is malformed, too long or compressed."""
    offset, size = HEADER_BYTES, len(query)
    labels: list[bytes] = []
    while offset < size:
        length = query[offset]
        offset += 1
        if length == 0:
            if offset - HEADER_BYTES > MAX_NAME_BYTES:
                return None
            return b".".join(labels).lower(), offset
        if length > MAX_LABEL_BYTES or offset - HEADER_BYTES > MAX_NAME_BYTES:
            return None
        labels.append(query[offset : offset + length])
        offset += length
    return None


def encode_name(name: bytes) -> bytes | None:
    """Return a name (labels joined by dots) in its encoded form, None if it has none."""
    labels = name.split(b".") if name else []
    if any(not 0 < len(label) <= MAX_LABEL_BYTES for label in labels):
        return None
    encoded = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    return encoded if len(encoded) <= MAX_NAME_BYTES else None


def record(kind: int, ttl_seconds: int, data: bytes) -> bytes:
    """Return an answer's record, for the name in the question."""
    return _POINTER + _RECORD.pack(kind, INTERNET, ttl_seconds, len(data)) + data


def respond(query: bytes, question: Question, code: int, records: Sequence[bytes], max_bytes: int) -> bytes:
    """Return the answer to a query. If not all records fit, it has the first ones and is marked as truncated."""
    tail = _OWN_OPT if question.has_options else b""
    capacity = max_bytes - question.end - len(tail)
    truncated = 0
    kept = records
    if sum(map(len, records)) > capacity:
        truncated = _TRUNCATED
        kept = []
        for item in records:
            capacity -= len(item)
            if capacity < 0:
                break
            kept.append(item)
    return b"".join(
        (
            query[:2],
            bytes((_RESPONSE | truncated | query[2] & (_OPCODE | _RECURSION_DESIRED), _RECURSION_AVAILABLE | code)),
            _COUNTS.pack(1, len(kept), 0, 1 if tail else 0),
            query[HEADER_BYTES : question.end],
            *kept,
            tail,
        )
    )


def refuse(query: bytes, code: int) -> bytes:
    """Return an answer that has only a header with a code, for queries whose question cannot be repeated."""
    flags = bytes((_RESPONSE | query[2] & (_OPCODE | _RECURSION_DESIRED), _RECURSION_AVAILABLE | code))
    return query[:2] + flags + bytes(8)


def code_of(response: bytes) -> int:
    """Return the code of a message that has at least a header."""
    return response[3] & 0x0F


def answers_query(response: bytes, query: bytes, question: Question) -> bool:
    """Tell whether a message from a name server answers this query, and is neither stray nor forged."""
    if len(response) < HEADER_BYTES or response[:2] != query[:2] or not response[2] & _RESPONSE:
        return False
    if response[4:6] == b"\0\0":
        # some servers do not repeat the question when they refuse
        return code_of(response) != NO_ERROR
    asked = query[HEADER_BYTES : question.end]
    return response[HEADER_BYTES : question.end].lower() == asked.lower()
