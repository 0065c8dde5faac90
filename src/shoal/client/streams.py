"""Reads the API's streams: log frames, and sequences of JSON objects."""

from __future__ import annotations

import json
import struct
from collections.abc import Iterator
from itertools import chain
from typing import Any, Protocol

from shoal.errors import ShoalError

HEADER_BYTES = 8
_HEADER = struct.Struct(">B3sI")
READ_BYTES = 1 << 18
MULTIPLEXED = "application/vnd.docker.multiplexed-stream"
# a frame holds one line; a larger size means that this isn't a frame
MAX_FRAME_BYTES = 64 << 20
STDERR = 2
SYSTEM_ERROR = 3


class Readable(Protocol):
    """A source of frames."""

    def read(self, amount: int, /) -> bytes:
        """Return at most `amount` bytes, none at the end."""

    def readline(self, limit: int = -1, /) -> bytes:
        """Return one line."""


def read_frames(source: Readable) -> Iterator[tuple[int, bytes]]:
    """Yield (stream number, payload) from a multiplexed stream: 1 is stdout, 2 stderr. Raises ShoalError."""
    return chain.from_iterable(read_frame_batches(source))


def read_frame_batches(source: Readable) -> Iterator[list[tuple[int, bytes]]]:
    """Yield together the frames that have arrived together.

    Raises:
        ShoalError: the stream is truncated, isn't made of frames, or contains an error from the daemon.
    """
    data, missing_bytes = b"", 1
    while part := _read_at_least(source, missing_bytes):
        data, start, frames = data + part, 0, list[tuple[int, bytes]]()
        missing_bytes, length = 1, len(data)
        while start + HEADER_BYTES <= length:
            stream, padding, size = _HEADER.unpack_from(data, start)
            end = start + HEADER_BYTES + size
            if stream > SYSTEM_ERROR or padding != b"\0\0\0" or size > MAX_FRAME_BYTES:
                yield frames
                raise ShoalError("the daemon's log stream is corrupt: expected the beginning of a frame")
            if end > length:
                missing_bytes = end - length
                break
            if stream == SYSTEM_ERROR:
                yield frames
                raise ShoalError(data[start + HEADER_BYTES : end].decode(errors="replace").strip())
            frames.append((stream, data[start + HEADER_BYTES : end]))
            start = end
        data = data[start:]
        yield frames
    if data:
        raise ShoalError("the daemon's log stream was cut short")


def _read_at_least(source: Readable, size: int) -> bytes:
    """Return less only at the end of the stream."""
    parts = bytearray()
    while len(parts) < size and (part := source.read(READ_BYTES)):
        parts += part
    return bytes(parts)


def read_objects(source: Readable) -> Iterator[dict[str, Any]]:
    """Yield the JSON objects of a progress stream, one per line.

    Raises:
        ShoalError: an object contains an error.
    """
    while line := source.readline():
        if not line.strip():
            continue
        item = json.loads(line)
        if "error" in item:
            raise ShoalError(str(item["error"]))
        yield item


def parse_details(text: str) -> dict[str, str]:
    """Parse a line's details: `key=value,…`, escaped as in a query."""
    from urllib.parse import unquote_plus

    pairs = (pair.partition("=") for pair in text.split(",") if pair)
    return {unquote_plus(key): unquote_plus(value) for key, _, value in pairs}
