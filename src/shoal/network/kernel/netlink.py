"""Netlink messages, attributes and sockets. The messages of each family are in rtnetlink.py, nfnetlink.py and others.

A socket belongs to the network namespace in which it was made, whichever one its thread enters later. So a thread can
configure many namespaces without entering them, through one socket for each.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

REQUEST, ACK, DUMP, REPLACE, EXCLUSIVE, CREATE, APPEND = 0x1, 0x4, 0x300, 0x100, 0x200, 0x400, 0x800
ROUTE, NETFILTER = 0, 12
NESTED = 0x8000
ERROR, DONE = 2, 3
TYPE_MASK = 0x3FFF
HEADER_BYTES = 16
RECEIVE_BYTES = 1 << 17
BATCH_BEGIN, BATCH_END = 16, 17
BUFFER_BYTES = 8 << 20
TIMEOUT_SECONDS = 10.0
SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33


def attribute(kind: int, data: bytes) -> bytes:
    """Encode an attribute, padded to four bytes."""
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def nest(kind: int, *parts: bytes) -> bytes:
    """Encode an attribute that contains others."""
    return attribute(kind | NESTED, b"".join(parts))


def text(value: str) -> bytes:
    """Encode a string with its final NUL."""
    return os.fsencode(value) + b"\0"


def attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Decode consecutive attributes."""
    offset = 0
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            return
        yield kind & TYPE_MASK, data[offset + 4 : offset + length]
        offset += (length + 3) & ~3


def message(kind: int, flags: int, body: bytes, sequence: int = 0) -> bytes:
    """Encode a message. REQUEST is added to its flags."""
    padded = body + bytes(-len(body) % 4)
    return struct.pack("=IHHII", HEADER_BYTES + len(body), kind, flags | REQUEST, sequence, 0) + padded


def encode_batch(subsystem: int, commands: list[tuple[int, int, bytes]]) -> tuple[bytes, int]:
    """Encode commands (kind, flags, body) as one nfnetlink transaction, numbered from 1.

    Only the last command asks for an acknowledgement, for which `Socket.send_batch` waits. The end of the batch would
    be the natural place to ask, but kernels before 6.10 never acknowledge it.

    Returns:
        The encoded batch and the sequence number of the last command; nothing and 0 if there are no commands.
    """
    if not commands:
        return b"", 0
    frame = struct.pack(">BBH", 0, 0, subsystem)
    last = len(commands) + 1
    parts = [message(BATCH_BEGIN, 0, frame, 1)]
    for sequence, (kind, flags, body) in enumerate(commands, 2):
        parts.append(message(subsystem << 8 | kind, flags | ACK if sequence == last else flags, body, sequence))
    parts.append(message(BATCH_END, 0, frame, last + 1))
    return b"".join(parts), last


class Message:
    """A message without a sequence number yet, so that several can be sent together."""

    __slots__ = ("body", "flags", "ignored_errors", "kind")

    def __init__(self, kind: int, flags: int, body: bytes, ignored_errors: tuple[int, ...] = ()) -> None:
        """Take type, flags and body. An answer with one of the errnos in `ignored_errors` counts as success."""
        self.kind = kind
        self.flags = flags
        self.body = body
        self.ignored_errors = ignored_errors


class Socket:
    """A netlink socket in the network namespace of the calling thread. Not for several threads at once."""

    def __init__(self, protocol: int) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol)
        self._socket.bind((0, 0))
        self._socket.settimeout(TIMEOUT_SECONDS)
        self._sequence = 0

    def enlarge_buffers(self) -> None:
        """Make room for batches of thousands of elements."""
        try:
            self._set_buffers(SO_SNDBUFFORCE, SO_RCVBUFFORCE)
        except PermissionError:
            # in a user namespace, the machine's maximum applies
            self._set_buffers(socket.SO_SNDBUF, socket.SO_RCVBUF)

    def _set_buffers(self, *options: int) -> None:
        for option in options:
            self._socket.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)

    def close(self) -> None:
        self._socket.close()

    def next_sequence(self) -> int:
        """Return a new sequence number."""
        self._sequence = self._sequence % 0x7FFFFFFF + 1
        return self._sequence

    def execute(self, messages: list[Message]) -> None:
        """Send all messages at once and wait for every acknowledgement.

        Raises:
            OSError: the first error that its message does not ignore. Messages after it were still carried out.
        """
        if not messages:
            return
        waiting: dict[int, Message] = {}
        parts = []
        for item in messages:
            sequence = self.next_sequence()
            waiting[sequence] = item
            parts.append(message(item.kind, item.flags | ACK, item.body, sequence))
        self._socket.send(b"".join(parts))
        refusal: OSError | None = None
        while waiting:
            for kind, sequence, body in self._receive():
                if kind == ERROR and sequence in waiting:
                    item = waiting.pop(sequence)
                    number = -struct.unpack_from("=i", body)[0]
                    if number and number not in item.ignored_errors and refusal is None:
                        refusal = OSError(number, f"{os.strerror(number)} (netlink message {item.kind})")
        if refusal is not None:
            raise refusal

    def dump(self, kind: int, body: bytes) -> Iterator[bytes]:
        """Yield the bodies of all objects of a type."""
        sequence = self.next_sequence()
        self._socket.send(message(kind, DUMP, body, sequence))
        while True:
            for response, number, content in self._receive():
                if number != sequence:
                    continue
                if response == ERROR:
                    code = -struct.unpack_from("=i", content)[0]
                    raise OSError(code, os.strerror(code))
                if response == DONE:
                    return
                yield content

    def request(self, kind: int, body: bytes) -> bytes | None:
        """Return the body of one object, None if there is none."""
        sequence = self.next_sequence()
        self._socket.send(message(kind, 0, body, sequence))
        while True:
            for response, number, content in self._receive():
                if number == sequence:
                    return None if response == ERROR else content

    def send_batch(self, data: bytes, last_sequence: int) -> None:
        """Send a batch made by `encode_batch` and wait until the kernel has applied it.

        Raises:
            OSError: the kernel refused the batch. Nothing of it was applied.
        """
        if not data:
            return
        self._socket.send(data)
        while True:
            for kind, sequence, body in self._receive():
                if kind != ERROR:
                    continue
                number = -struct.unpack_from("=i", body)[0]
                if number:
                    self._drain()
                    raise OSError(number, f"{os.strerror(number)} (message {sequence} of the batch)")
                if sequence == last_sequence:
                    return

    def _drain(self) -> None:
        """Discard the remaining errors of a refused batch, so that the next one starts clean."""
        self._socket.setblocking(False)
        try:
            while self._socket.recv(RECEIVE_BYTES):
                pass
        except BlockingIOError:
            pass
        finally:
            self._socket.settimeout(TIMEOUT_SECONDS)

    def _receive(self) -> Iterator[tuple[int, int, bytes]]:
        data = self._socket.recv(RECEIVE_BYTES)
        offset = 0
        found = []
        while offset + HEADER_BYTES <= len(data):
            length, kind, _flags, sequence, _port = struct.unpack_from("=IHHII", data, offset)
            found.append((kind, sequence, data[offset + HEADER_BYTES : offset + length]))
            offset += (length + 3) & ~3
        return iter(found)
