"""The format in which a file or folder of a project travels, as the data of a secret. It has no links and no owners."""

from __future__ import annotations

import hashlib
import posixpath
import zlib
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from shoal.errors import InvalidArgument

# As the UID of a secret's target, this says that the data is an archive. Docker's client keeps that field, and earlier
# versions refuse the value instead of mounting the archive as a file. The GID then has the user who owns the files.
ARCHIVE_UID = "archive"
# of such a secret: the path in the project
PROJECT_FILE_LABEL = "shoal.project-file"
# each task has a copy in memory
MAX_UNPACKED_BYTES = 4 << 20
MAX_ENTRIES = 1000


class Entry(NamedTuple):
    """A file, or a folder if it has no content. The first entry has an empty path, and the others are inside it."""

    path: str
    mode: int
    content: bytes | None


def pack(entries: Sequence[Entry]) -> tuple[bytes, str]:
    """Return the archive, and a digest that doesn't depend on the version of zlib."""
    plain = msgspec.msgpack.encode(entries)
    return zlib.compress(plain), hashlib.sha256(plain).hexdigest()


def unpack(data: bytes) -> list[Entry]:
    """Return the entries, each after its folder. Raises InvalidArgument."""
    try:
        entries = msgspec.msgpack.decode(
            zlib.decompressobj().decompress(data, 2 * MAX_UNPACKED_BYTES), type=list[Entry]
        )
    except (zlib.error, msgspec.DecodeError):
        entries = []
    is_valid = 0 < len(entries) <= MAX_ENTRIES and not entries[0].path
    is_folder = {"": is_valid and entries[0].content is None}
    for path, _, content in entries[1:]:
        parent, name = posixpath.split(path)
        is_valid &= is_folder.get(parent, False) and name not in ("", ".", "..") and path not in is_folder
        is_folder[path] = content is None
    if not is_valid:
        raise InvalidArgument("a secret with project files is damaged: change the files and deploy the stack again")
    return entries
