"""Tells HTTP/2 from HTTP/1 by the first bytes of a connection.

Since API 1.53, BuildKit's clients may speak gRPC on the API's socket directly, instead of upgrading with `POST /grpc`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

# begins the preface of HTTP/2, and is no method of HTTP/1 (RFC 9113, section 3.4)
_PREFACE = b"PRI "

MakeProtocol = Callable[[], asyncio.Protocol]


class VersionChooser(asyncio.Protocol):
    """Hands a connection over to the protocol for its version. `undecided` has those that are still silent."""

    _transport: asyncio.BaseTransport

    def __init__(self, http1: MakeProtocol, http2: MakeProtocol, undecided: set[asyncio.BaseTransport]) -> None:
        self._http1, self._http2 = http1, http2
        self._undecided = undecided
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the first bytes."""
        self._transport = transport
        self._undecided.add(transport)

    def connection_lost(self, _exc: Exception | None) -> None:
        """Forget the connection."""
        self._undecided.discard(self._transport)

    def data_received(self, data: bytes) -> None:
        """Decide as soon as possible."""
        self._received += data
        if _PREFACE.startswith(self._received):
            return
        self._undecided.discard(self._transport)
        protocol = self._http2() if self._received.startswith(_PREFACE) else self._http1()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(self._received)
