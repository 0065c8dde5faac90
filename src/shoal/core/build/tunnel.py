"""The client's side of an HTTP/2 connection with a single gRPC call, whose messages carry bytes in both directions.

All files of a build's context pass through such a call, in frames of 16 KiB. A general library copies each frame
several times and checks it for much that can't happen here, which took most of the daemon's time in a large build.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable

from shoal.core.build.protobuf import Message, encode_number
from shoal.errors import InvalidArgument

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 8, 9
END_STREAM = ACKNOWLEDGED = 1
END_HEADERS, PADDED = 4, 8
INITIAL_WINDOW_SIZE = 4
STREAM = 1
# what every server accepts
FRAME_BYTES, FIRST_WINDOW_BYTES = 16_384, 65_535
# how much the server may send before the client has taken it
WINDOW_BYTES = 8 << 20
# gRPC's own limit is 4 MiB unless a server has raised it; BuildKit's is 16 MiB
MAX_SENT_BYTES, MAX_MESSAGE_BYTES = 1 << 20, 16 << 20
# length and type in four bytes, flags, stream
_HEAD = struct.Struct("!IBI")
_SETTING = struct.Struct("!HI")
# whether a message is compressed, and its length
_PREFIX = struct.Struct("!BI")
_FIELD_OF_BYTES = b"\x0a"
# the prefix, and the number and length of the field
_OVERHEAD_BYTES = _PREFIX.size + 4
_31_BITS = (1 << 31) - 1


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return _HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


ENDING = frame(DATA, END_STREAM, STREAM)


def opening(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return what begins the connection and the call."""
    block = b"".join(b"\0" + _literal(name) + _literal(value) for name, value in headers)
    frames = [
        frame(SETTINGS, 0, 0, _SETTING.pack(INITIAL_WINDOW_SIZE, WINDOW_BYTES)),
        frame(WINDOW_UPDATE, 0, 0, (WINDOW_BYTES - FIRST_WINDOW_BYTES).to_bytes(4)),
    ]
    for start in range(0, len(block), FRAME_BYTES):
        flags = END_HEADERS if start + FRAME_BYTES >= len(block) else 0
        frames.append(frame(CONTINUATION if start else HEADERS, flags, STREAM, block[start : start + FRAME_BYTES]))
    return PREFACE + b"".join(frames)


def _literal(text: bytes) -> bytes:
    """Encode a text as HPACK does without compression."""
    return (bytes([len(text)]) if len(text) < 0x7F else b"\x7f" + encode_number(len(text) - 0x7F)) + text


class Tunnel:
    """The state of the call after its `opening`. `has_ended`: the server sends no more."""

    def __init__(self) -> None:
        self.has_ended = False
        self._initial_window = FIRST_WINDOW_BYTES
        # what the server has room for, by stream; 0 is the connection
        self._windows = {0: FIRST_WINDOW_BYTES, STREAM: FIRST_WINDOW_BYTES}
        self._frames = bytearray()
        self._messages = bytearray()
        self._replies: list[bytes] = []
        self._taken_bytes = 0

    @property
    def capacity(self) -> int:
        """How many bytes `send` takes now."""
        return max(0, min(min(self._windows.values()) - _OVERHEAD_BYTES, MAX_SENT_BYTES))

    def send(self, data: memoryview) -> list[bytes | memoryview]:
        """Return the frames of a message with these bytes, which aren't copied."""
        field = _FIELD_OF_BYTES + encode_number(len(data))
        prefix = _PREFIX.pack(0, len(field) + len(data)) + field
        for stream in self._windows:
            self._windows[stream] -= len(prefix) + len(data)
        parts: list[bytes | memoryview] = [frame(DATA, 0, STREAM, prefix)]
        for start in range(0, len(data), FRAME_BYTES):
            piece = data[start : start + FRAME_BYTES]
            parts += (_HEAD.pack(len(piece) << 8 | DATA, 0, STREAM), piece)
        return parts

    def receive(self, data: bytes) -> bytes:
        """Take what the server has sent; return the bytes of the messages that are complete. Raises InvalidArgument."""
        self._frames += data
        while len(self._frames) >= _HEAD.size:
            first, flags, stream = _HEAD.unpack_from(self._frames)
            if (end := _HEAD.size + (first >> 8)) > len(self._frames):
                break
            self._handle(first & 0xFF, flags, stream & _31_BITS, bytes(self._frames[_HEAD.size : end]))
            del self._frames[:end]
        carried = []
        while len(self._messages) >= _PREFIX.size:
            is_compressed, size = _PREFIX.unpack_from(self._messages)
            if is_compressed or size > MAX_MESSAGE_BYTES:
                raise InvalidArgument("a message of the builder is compressed or too long")
            if (end := _PREFIX.size + size) > len(self._messages):
                break
            carried.append(Message.parse(bytes(self._messages[_PREFIX.size : end])).data(1))
            del self._messages[:end]
        return b"".join(carried)

    def replies(self) -> bytes:
        """Return what is due to the server. It makes room for more, so pass on what was received first."""
        if self._taken_bytes >= WINDOW_BYTES // 4:
            self._replies += (frame(WINDOW_UPDATE, 0, each, self._taken_bytes.to_bytes(4)) for each in self._windows)
            self._taken_bytes = 0
        due, self._replies = self._replies, []
        return b"".join(due)

    def _handle(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == DATA:
            self._taken_bytes += len(payload)
            self._messages += payload[1 : len(payload) - int.from_bytes(payload[:1])] if flags & PADDED else payload
        elif kind == WINDOW_UPDATE and stream in self._windows:
            self._windows[stream] += int.from_bytes(payload) & _31_BITS
        elif kind == PING and not flags & ACKNOWLEDGED:
            self._replies.append(frame(PING, ACKNOWLEDGED, 0, payload))
        elif kind == SETTINGS and not flags & ACKNOWLEDGED:
            settings = dict(_SETTING.iter_unpack(payload[: len(payload) - len(payload) % _SETTING.size]))
            initial = settings.get(INITIAL_WINDOW_SIZE, self._initial_window)
            self._windows[STREAM] += initial - self._initial_window
            self._initial_window = initial
            self._replies.append(frame(SETTINGS, ACKNOWLEDGED, 0))
        if kind == RESET or (kind in (DATA, HEADERS) and flags & END_STREAM):
            self.has_ended = True
