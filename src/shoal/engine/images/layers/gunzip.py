"""Decompresses gzip files for a reader that goes through them once.

The standard library's `gzip` reads small pieces and computes each checksum a second time, which costs an eighth of the
time.
"""

from __future__ import annotations

import zlib
from typing import BinaryIO

_READ_BYTES = 1 << 18
_WITH_GZIP_HEADER = 31


class GunzipReader:
    """The content of a gzip file, which may consist of several members, followed by zeros."""

    def __init__(self, source: BinaryIO) -> None:
        self._source = source
        self._compressed = b""
        # None between two members
        self._member: zlib._Decompress | None = None

    def read(self, count: int = -1) -> bytes:
        """Return at most `count` bytes, fewer only if that is convenient, none at the end.

        Raises:
            EOFError: the file ends in the middle of a member.
            zlib.error: the file is damaged.
        """
        if count < 0:
            return b"".join(iter(lambda: self.read(_READ_BYTES), b""))
        while True:
            if self._member is None:
                self._compressed = self._compressed.lstrip(b"\0")
            if not self._compressed:
                self._compressed = self._source.read(_READ_BYTES)
                if not self._compressed:
                    if self._member is not None:
                        raise EOFError("the compressed file ends too early")
                    return b""
                continue
            if self._member is None:
                self._member = zlib.decompressobj(_WITH_GZIP_HEADER)
            data = self._member.decompress(self._compressed, count)
            if self._member.eof:
                self._compressed, self._member = self._member.unused_data, None
            else:
                self._compressed = self._member.unconsumed_tail
            if data:
                return data
