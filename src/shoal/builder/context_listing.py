"""Lists the files in the archive of a stack's build, with times that change only if their content does. Blocking.

A fresh checkout has a new time for every file, so BuildKit would fetch them all. Here, a file keeps the second at which
its content was first seen. Its nanoseconds come from that content, so no edit can hide behind an equal size and second.
"""

from __future__ import annotations

import hashlib
import os
import stat
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from shoal.core.build.context_delta import SUBDIRECTORY
from shoal.core.build.file_sync import ContextFile
from shoal.lib.units import SECOND_NS

_KINDS = {
    tarfile.REGTYPE: stat.S_IFREG,
    tarfile.DIRTYPE: stat.S_IFDIR,
    tarfile.SYMTYPE: stat.S_IFLNK,
    tarfile.FIFOTYPE: stat.S_IFIFO,
}
_PREFIX = f"{SUBDIRECTORY}/".encode()
_MAX_NAME_BYTES = 1 << 16
_KEY_BYTES = 12
# by offset in the archive: a piece's digest and length
Pieces = Mapping[int, tuple[bytes, int]]


class Listing(NamedTuple):
    """`key`: the builds that have it share one folder in BuildKit. `seconds`: what the next listing needs."""

    key: str
    dockerfile: ContextFile
    files: list[ContextFile]
    seconds: bytes


def list_context(archive: Path, key: str, pieces: Pieces, earlier_seconds: bytes) -> Listing | None:
    """Return None for an archive that `shoal` wouldn't write, or with names that BuildKit's packets can't carry."""
    earlier: dict[bytes, int] = {}
    with suppress(msgspec.MsgspecError):
        earlier = msgspec.msgpack.decode(earlier_seconds, type=dict[bytes, int])
    files, seconds = [], {}
    try:
        with archive.open("rb") as source:
            dockerfile, *others = _entries(source.fileno())
        for file in (each for each in others if each.path.startswith(_PREFIX)):
            (file.path + file.link).decode()
            version = _version_of(file, pieces)
            seconds[version] = earlier.get(version, file.modified_ns // SECOND_NS)
            modified_ns = seconds[version] * SECOND_NS + int.from_bytes(version) % SECOND_NS
            files.append(file._replace(path=file.path.removeprefix(_PREFIX), modified_ns=modified_ns))
    except (ValueError, KeyError):
        return None
    files.sort(key=lambda file: file.path.split(b"/"))
    return Listing(key, dockerfile, files, msgspec.msgpack.encode(seconds))


def _version_of(file: ContextFile, pieces: Pieces) -> bytes:
    digest, position = hashlib.sha256(b"%b\0%b\0" % (file.path, file.link)), file.offset
    while position < file.offset + file.size:
        piece_digest, length = pieces[position]
        digest.update(piece_digest)
        position += length
    return digest.digest()[:_KEY_BYTES]


def _entries(descriptor: int) -> Iterator[ContextFile]:
    """`tarfile` would take ten times as long. Raises ValueError and KeyError."""
    position, long_names = 0, dict[bytes, bytes]()
    while (header := os.pread(descriptor, tarfile.BLOCKSIZE, position))[:1].strip(b"\0"):
        mode, size, modified = (int(header[start:end], 8) for start, end in ((100, 107), (124, 135), (136, 147)))
        kind, offset = header[156:157], position + tarfile.BLOCKSIZE
        if size < 0:
            raise ValueError(size)
        position = offset + size + -size % tarfile.BLOCKSIZE
        if kind in (tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK):
            long_names[kind] = os.pread(descriptor, min(size, _MAX_NAME_BYTES), offset)
            continue
        path = long_names.pop(tarfile.GNUTYPE_LONGNAME, header[:100]).rstrip(b"\0/")
        link = long_names.pop(tarfile.GNUTYPE_LONGLINK, header[157:257]).rstrip(b"\0")
        yield ContextFile(path, _KINDS[kind] | stat.S_IMODE(mode), size, modified * SECOND_NS, link, offset)
