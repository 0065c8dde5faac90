"""Messages between engine and keeper: a length of four bytes (big endian), then UTF-8 encoded JSON.

engine → keeper   {"seq": 1, "op": "run", "id": …}
keeper → engine   {"seq": 1, …} or {"seq": 1, "error": …}; events have no seq: {"event": "exit", "id": …, …}
"""

from __future__ import annotations

import json
import struct
from typing import Any

PROTOCOL = 1
# what the keeper leaves for the engine in a container's directory
RUNNING_FILE = "running.json"
EXIT_FILE = "exit.json"
# the runtime of requests from engines that know no other
RUNC_COMMAND = ("runc",)
MAX_FRAME_BYTES = 4 << 20
_LENGTH = struct.Struct(">I")
HEADER_BYTES = _LENGTH.size


def encode(message: dict[str, Any]) -> bytes:
    body = json.dumps(message, separators=(",", ":")).encode()
    return _LENGTH.pack(len(body)) + body


def body_length(header: bytes) -> int:
    """Return the length of the message after a header. Raises ValueError above `MAX_FRAME_BYTES`."""
    length: int = _LENGTH.unpack(header)[0]
    if length > MAX_FRAME_BYTES:
        raise ValueError(f"a message of {length} bytes exceeds the limit of {MAX_FRAME_BYTES}")
    return length


class Decoder:
    """Splits a byte stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[dict[str, Any]]:
        """Add received bytes; return the messages that are complete. Raises ValueError for invalid data."""
        self._buffer += data
        messages: list[dict[str, Any]] = []
        while len(self._buffer) >= HEADER_BYTES:
            end = HEADER_BYTES + body_length(bytes(self._buffer[:HEADER_BYTES]))
            if len(self._buffer) < end:
                break
            messages.append(json.loads(bytes(self._buffer[HEADER_BYTES:end])))
            del self._buffer[:end]
        return messages
