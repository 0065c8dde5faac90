"""Recognises and reads compressed archives: gzip, zstd, xz and bzip2, as Docker does. Blocking.

The libraries for all but gzip are imported when an archive needs them.
"""

from __future__ import annotations

import contextlib
import io
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO, Protocol, cast

from shoal.engine.images.layers.gunzip import GunzipReader
from shoal.errors import InvalidArgument

# An archive says how much of its output a reader must keep in memory. This is containerd's limit for zstd.
MAX_WINDOW_BYTES = 512 << 20
_READ_BYTES = 1 << 16
_COPY_BYTES = 1 << 18
_MAGIC = {
    "gzip": re.compile(rb"\x1f\x8b"),
    # a frame, or one that readers skip
    "zstd": re.compile(rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18"),
    "xz": re.compile(rb"\xfd7zXZ\x00"),
    # with the beginning of a block or of the end: a plain archive's first name may begin with these letters
    "bzip2": re.compile(rb"BZh[1-9](?:1AY&SY|\x17rE8P\x90)"),
}
_MAGIC_BYTES = 10


class _Decompressor(Protocol):
    """For one stream; what `lzma`, `bz2` and `zstd` have in common."""

    @property
    def eof(self) -> bool: ...
    @property
    def needs_input(self) -> bool: ...
    @property
    def unused_data(self) -> bytes: ...
    def decompress(self, data: bytes, max_length: int) -> bytes: ...


def compression_of(path: Path) -> str:
    """Return gzip, zstd, xz, bzip2 or an empty string, depending on the first bytes of a file."""
    with path.open("rb") as file:
        return _compression_by(file.read(_MAGIC_BYTES))


def _compression_by(head: bytes) -> str:
    return next((name for name, magic in _MAGIC.items() if magic.match(head)), "")


@contextlib.contextmanager
def open_plain(path: Path) -> Iterator[BinaryIO]:
    """Open a file that may be compressed, to be read once. Reading raises EOFError, zlib.error, InvalidArgument."""
    with path.open("rb") as file:
        yield plain_reader(file)


def plain_reader(file: io.BufferedReader) -> BinaryIO:
    """Like `open_plain`, for a stream of which the first read returns at least a few bytes."""
    compression = _compression_by(file.peek(_MAGIC_BYTES)[:_MAGIC_BYTES])
    if compression == "gzip":
        return cast("BinaryIO", GunzipReader(file))
    return cast("BinaryIO", _StreamsReader(file, compression)) if compression else file


def make_fit_for_manifest(path: Path) -> bool:
    """Decompress a layer's file if no media type exists for its compression; return whether it has changed.

    Raises:
        InvalidArgument: the file is damaged.
    """
    if compression_of(path) not in {"xz", "bzip2"}:
        return False
    plain = path.with_name(f"{path.name}.plain")
    with open_plain(path) as source, plain.open("wb") as target:
        shutil.copyfileobj(source, target, _COPY_BYTES)
    plain.replace(path)
    return True


class _StreamsReader:
    """The content of one compressed stream after another. The libraries' own readers have no limit for xz."""

    def __init__(self, source: BinaryIO, compression: str) -> None:
        self._source = source
        self._compression = compression
        self._begin_stream, self._error = _library_for(compression)
        self._unused = b""
        # None between two streams
        self._stream: _Decompressor | None = None

    def read(self, count: int) -> bytes:
        while True:
            compressed = b""
            if self._stream is None:
                compressed, self._unused = self._unused or self._source.read(_READ_BYTES), b""
                if not compressed:
                    return b""
                if not (compressed := compressed.lstrip(b"\0")):
                    continue
                self._stream = self._begin_stream()
            elif self._stream.needs_input and not (compressed := self._source.read(_READ_BYTES)):
                raise InvalidArgument(f"the {self._compression} archive ends too early")
            try:
                data = self._stream.decompress(compressed, count)
            except self._error as error:
                raise self._refusal(error) from None
            if self._stream.eof:
                self._unused, self._stream = self._stream.unused_data, None
            if data:
                return data

    def _refusal(self, error: Exception) -> InvalidArgument:
        if "memory" in str(error).lower():
            return InvalidArgument(
                f"the {self._compression} archive needs a window of more than {MAX_WINDOW_BYTES >> 20} MiB: "
                "compress it with a smaller one"
            )
        return InvalidArgument(f"the {self._compression} archive is damaged: {error}")


def _library_for(compression: str) -> tuple[Callable[[], _Decompressor], type[Exception]]:
    """Return what creates a decompressor, and the error that it raises."""
    if compression == "bzip2":
        import bz2

        return bz2.BZ2Decompressor, OSError
    if compression == "xz":
        import lzma

        return lambda: lzma.LZMADecompressor(lzma.FORMAT_XZ, memlimit=MAX_WINDOW_BYTES), lzma.LZMAError
    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd
    options = {int(zstd.DecompressionParameter.window_log_max): MAX_WINDOW_BYTES.bit_length() - 1}
    return lambda: zstd.ZstdDecompressor(options=options), zstd.ZstdError
