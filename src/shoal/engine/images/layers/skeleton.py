"""A layer's tar without the contents of its files, from which the unpacked layer gives the same tar again. Blocking.

A skeleton is a gzip stream of pieces. Each is either bytes of the tar, or a part of a file of the unpacked layer. A
part is only referred to after it was compared with the tar, so whatever unpacking changed or replaced is stored.
"""

from __future__ import annotations

import gzip
import hashlib
import os
import stat
import struct
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from shoal.engine.images.layers.compression import open_plain
from shoal.engine.images.layers.layer_paths import split_name
from shoal.engine.images.layers.tar_headers import CheckedHeader, members_of

_PIECE_BYTES = 1 << 20
# the length of a file's path (0: the bytes follow instead), the position in that file, and the length of the piece
_HEAD = struct.Struct("!IQI")


def write_skeleton(blob: Path, layer: Path, target: Path) -> tuple[str, int]:
    """Write the skeleton of a blob that is unpacked in `layer`; return the digest and the size of the plain tar."""
    digest, position = hashlib.sha256(), 0
    layer = layer.resolve()
    with open_plain(blob) as source, gzip.open(target, "wb", compresslevel=1) as pieces:

        def copy(size: int | None, path: bytes = b"") -> None:
            nonlocal position
            offset = 0
            while data := source.read(_PIECE_BYTES if size is None else min(_PIECE_BYTES, size - offset)):
                is_in_file = bool(path) and _read_part(layer, path, offset, len(data)) == data
                pieces.write(_HEAD.pack(len(path) if is_in_file else 0, offset, len(data)))
                pieces.write(path if is_in_file else data)
                digest.update(data)
                offset += len(data)
                position += len(data)
                if offset == size:
                    return

        for member in _files_of(blob):
            copy(member.offset_data - position)
            copy(member.size, _plain_file(layer, member.name))
        copy(None)
    return f"sha256:{digest.hexdigest()}", position


def rebuild_tar(skeleton: Path, layer: Path, target: BinaryIO) -> str:
    """Write the tar of a skeleton; return its digest."""
    digest = hashlib.sha256()
    with gzip.open(skeleton, "rb") as pieces:
        while head := pieces.read(_HEAD.size):
            path_length, offset, size = _HEAD.unpack(head)
            data = _read_part(layer, pieces.read(path_length), offset, size) if path_length else pieces.read(size)
            digest.update(data)
            target.write(data)
    return f"sha256:{digest.hexdigest()}"


def _files_of(blob: Path) -> Iterator[tarfile.TarInfo]:
    with open_plain(blob) as stream, tarfile.open(fileobj=stream, mode="r|", tarinfo=CheckedHeader) as archive:
        for member in members_of(archive, may_lack_padding=True):
            if member.isfile() and member.size and not member.issparse():
                yield member


def _plain_file(layer: Path, name: str) -> bytes:
    """Return a member's path in the layer; empty unless a file is there. Links could lead to files of the host."""
    relative = "/".join(split_name(name))
    path = layer / relative
    try:
        is_plain = os.path.realpath(path) == str(path) and stat.S_ISREG(path.lstat().st_mode)
    except OSError:
        return b""
    return os.fsencode(relative) if is_plain else b""


def _read_part(layer: Path, path: bytes, offset: int, size: int) -> bytes:
    descriptor = os.open(layer / os.fsdecode(path), os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        return os.pread(descriptor, size, offset)
    finally:
        os.close(descriptor)
