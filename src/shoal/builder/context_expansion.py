"""Makes a whole archive of a client's difference (core/build/context_delta.py) and a kept context. Blocking."""

from __future__ import annotations

import gzip
import hashlib
import io
import os
import shutil
import struct
import zlib
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from shoal.builder.context_archive import SavedContext
from shoal.builder.context_listing import list_context
from shoal.builder.kept_contexts import ARCHIVE, INDEX, TIMES
from shoal.core.build.context_delta import (
    DIGEST_BYTES,
    HEADER,
    KNOWN,
    NEW,
    PIECE_BYTES,
    RECORD,
    SUBDIRECTORY,
    digest_of,
)
from shoal.engine.full_disk import refuse_if_full, refusing_clearly
from shoal.errors import Conflict, InvalidArgument
from shoal.lib.files import make_private_directory

# a few bytes of a difference can stand for any amount
MAX_EXPANDED_BYTES = 32 << 30
MAX_RECORDS = 4_000_000
_DISK_CHECK_BYTES = 8 << 20
# digest, offset, length
_PIECE = struct.Struct(f"!{DIGEST_BYTES}sQI")
_AGAIN = "the node's copy of the last context has changed: run the command again"


def known_digests(folder: Path) -> bytes:
    return _digests(_read_index(folder))


def _read_index(folder: Path) -> bytes:
    try:
        index = (folder / INDEX).read_bytes()
    except FileNotFoundError:
        return b""
    return b"" if len(index) % _PIECE.size else index


def _digests(index: bytes) -> bytes:
    return b"".join(digest for digest, _, _ in _PIECE.iter_unpack(index))


def expand(folder: Path, delta: Path, target: Path) -> SavedContext:
    """Write the whole archive to `target`, and keep it in `folder`.

    Raises:
        Conflict: the difference is from another context than the kept one, or that is damaged.
        ShoalError: the difference is invalid, or the disk is full.
    """
    try:
        with refusing_clearly(target.parent), closing(_pieces(folder, delta)) as pieces:
            digest, index = _write(pieces, target)
    except (gzip.BadGzipFile, zlib.error, EOFError, struct.error):
        raise InvalidArgument("the context is incomplete or damaged: send it again") from None
    earlier_seconds = b""
    with suppress(OSError):
        earlier_seconds = (folder / TIMES).read_bytes()
    by_offset = {offset: (piece, length) for piece, offset, length in _PIECE.iter_unpack(index) if length}
    listing = list_context(target, folder.name, by_offset, earlier_seconds)
    # the build doesn't need this, and another one may be doing the same
    with suppress(OSError):
        _keep(folder, target, index)
        (folder / TIMES).write_bytes(listing.seconds if listing is not None else b"")
    return SavedContext(target, digest, SUBDIRECTORY, listing)


def _pieces(folder: Path, delta: Path) -> Generator[tuple[bytes, bytes]]:
    """Yield the parts of the archive, each with its digest unless it is a header."""
    with io.BufferedReader(gzip.open(delta), PIECE_BYTES) as source, ExitStack() as stack:
        basis, index, kept, place = source.read(DIGEST_BYTES), b"", -1, 0
        if basis != digest_of(b""):
            with suppress(FileNotFoundError):
                kept, index = stack.enter_context((folder / ARCHIVE).open("rb")).fileno(), _read_index(folder)
            if basis != digest_of(_digests(index)):
                raise Conflict(_AGAIN)
        while record := source.read(RECORD.size):
            kind, number = RECORD.unpack(record)
            if kind == KNOWN and 0 <= (place := place + number) < len(index) // _PIECE.size:
                yield _kept_piece(kept, *_PIECE.unpack_from(index, place * _PIECE.size))
            elif kind in (HEADER, NEW) and 0 <= number <= PIECE_BYTES and len(data := source.read(number)) == number:
                yield data, digest_of(data) if kind == NEW else b""
            else:
                raise struct.error("invalid record")


def _kept_piece(kept: int, digest: bytes, offset: int, length: int) -> tuple[bytes, bytes]:
    data = os.pread(kept, min(length, PIECE_BYTES), min(offset, MAX_EXPANDED_BYTES))
    if digest_of(data) != digest:
        raise Conflict(_AGAIN)
    return data, digest


def _write(pieces: Iterator[tuple[bytes, bytes]], target: Path) -> tuple[str, bytes]:
    """Return a digest of the archive, and its index."""
    headers, index, position, checked = hashlib.sha256(), bytearray(), 0, 0
    with target.open("wb", PIECE_BYTES) as file:
        for count, (data, digest) in enumerate(pieces):
            if digest:
                index += _PIECE.pack(digest, position, len(data))
            else:
                headers.update(data)
            position += file.write(data)
            if position > MAX_EXPANDED_BYTES or count > MAX_RECORDS:
                raise InvalidArgument(
                    f"the context exceeds {MAX_EXPANDED_BYTES >> 30} GiB or {MAX_RECORDS // 2:,} files: "
                    "name what the build doesn't need in .dockerignore"
                )
            if position - checked > _DISK_CHECK_BYTES:
                refuse_if_full(target.parent)
                checked = position
    return f"pieces:{hashlib.sha256(headers.digest() + index).hexdigest()}", bytes(index)


def _keep(folder: Path, archive: Path, index: bytes) -> None:
    make_private_directory(folder.parent)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    try:
        (folder / ARCHIVE).hardlink_to(archive)
    except OSError:
        # Images may have a disk of their own. An existing file is never opened: a running build may have it.
        with archive.open("rb") as source, (folder / ARCHIVE).open("xb") as copy:
            shutil.copyfileobj(source, copy)
    (folder / INDEX).write_bytes(index)
