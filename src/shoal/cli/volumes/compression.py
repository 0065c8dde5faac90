"""Compresses an archive as the name of its file says."""

from __future__ import annotations

import sys
import zlib
from collections.abc import Iterator
from pathlib import PurePath
from typing import Protocol

_WITH_GZIP_HEADER = 16 + zlib.MAX_WBITS


class _Compressor(Protocol):
    def compress(self, data: bytes, /) -> bytes: ...

    def flush(self) -> bytes: ...


def compressed(pieces: Iterator[bytes], file_name: str) -> Iterator[bytes]:
    if (compressor := _compressor(PurePath(file_name).suffix.lower())) is None:
        yield from pieces
    else:
        yield from map(compressor.compress, pieces)
        yield compressor.flush()


def _compressor(suffix: str) -> _Compressor | None:
    # these are imported late, since a Python may have been built without them
    if suffix in (".bz2", ".tbz", ".tbz2"):
        import bz2

        return bz2.BZ2Compressor()
    if suffix in (".xz", ".txz"):
        import lzma

        return lzma.LZMACompressor()
    if suffix in (".zst", ".zstd", ".tzst"):
        if sys.version_info >= (3, 14):
            from compression import zstd
        else:
            from backports import zstd
        return zstd.ZstdCompressor()
    return zlib.compressobj(wbits=_WITH_GZIP_HEADER) if suffix in (".gz", ".tgz") else None
