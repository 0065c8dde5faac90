"""The packets by which BuildKit gets a context from its client: a list of all files, then those that it asks for.

It asks for a file if its size, mode or time differs from the last build with that shared key. The numbers are those of
`wire.proto` and `stat.proto` in fsutil, the library that BuildKit uses.
"""

from __future__ import annotations

import stat
from typing import NamedTuple

from shoal.core.build.protobuf import Message, encode_number

METHOD = "/moby.filesync.v1.FileSync/DiffCopy"
REQUEST, DATA, END = 1, 2, 3
END_OF_LIST = b""
END_OF_TRANSFER = Message().having(1, END).encode()
_TYPE, _ID = 1, 3
# Go's own bits for the kinds of files and the special permissions
_KINDS = {stat.S_IFREG: 0, stat.S_IFDIR: 1 << 31, stat.S_IFLNK: 1 << 27, stat.S_IFIFO: 1 << 25}
_SPECIAL_BITS = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}
_PERMISSIONS = 0o777


class ContextFile(NamedTuple):
    """`mode`: as in `stat`, with the kind. `offset`: of its content in the archive."""

    path: bytes
    mode: int
    size: int
    modified_ns: int
    link: bytes = b""
    offset: int = 0


def entry_packet(file: ContextFile) -> bytes:
    """Return a file's entry in the list. It is encoded by hand, since a context may have a million."""
    mode = _KINDS[stat.S_IFMT(file.mode)] | file.mode & _PERMISSIONS
    mode |= sum(go_bit for bit, go_bit in _SPECIAL_BITS.items() if file.mode & bit)
    numbers = (mode, len(file.link) or file.size, file.modified_ns)
    entry = _bytes_field(1, file.path) + b"\x10%b\x28%b\x30%b" % tuple(map(encode_number, numbers))
    return _bytes_field(2, entry + _bytes_field(7, file.link))


def data_packet(file_id: int, data: bytes) -> bytes:
    """A file's id is its place in the list. A packet without data ends the file."""
    return b"\x08%c\x18%b%b" % (DATA, encode_number(file_id), _bytes_field(4, data))


def read_packet(packet: bytes) -> tuple[int, int]:
    """Return the type of a packet from BuildKit, and the id of the file that it is about."""
    message = Message.parse(packet)
    return message.number(_TYPE), message.number(_ID)


def _bytes_field(number: int, data: bytes) -> bytes:
    return b"%c%b%b" % (number << 3 | 2, encode_number(len(data)), data) if data else b""
