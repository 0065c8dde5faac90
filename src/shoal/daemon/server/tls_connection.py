"""TLS connections that can be half-closed, as clients of `docker attach` and `exec` require.

asyncio's TLS closes the whole connection when the client closes its side, and output that follows is lost. This class
sits between the socket's transport, which carries encrypted data, and the application's protocol, which sees plain
data.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Any, cast

READ_BYTES = 64 * 1024
HANDSHAKE_SECONDS = 30.0


class TlsConnection(asyncio.Protocol, asyncio.Transport):
    """The server side of a connection: protocol for the socket below, transport for the application above.

    Args:
        make_protocol: creates the application's protocol after the handshake.
        context: the server's TLS context.
    """

    def __init__(self, make_protocol: Callable[[], asyncio.BaseProtocol], context: ssl.SSLContext) -> None:
        super().__init__()
        self._make_protocol = make_protocol
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._application: asyncio.Protocol | None = None
        self._socket: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._is_paused = False
        self._has_ended = False  # the client has closed its side, and the application's protocol knows
        self._is_finished = False  # this side is closed

    # -- called by the transport below

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the client's handshake."""
        # uvloop's transports don't inherit from asyncio's
        self._socket = cast("asyncio.Transport", transport)
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_SECONDS, self._socket.abort)

    def data_received(self, data: bytes) -> None:
        """Decrypt received data."""
        self._incoming.write(data)
        self._advance()

    def eof_received(self) -> bool:
        """Note that the client has closed its side; return True to keep the other direction open."""
        self._incoming.write_eof()
        self._advance()
        return not self._transport.is_closing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the application's protocol."""
        if self._deadline is not None:
            self._deadline.cancel()
        if self._application is not None:
            self._application.connection_lost(exc)

    def pause_writing(self) -> None:
        """Notify the application's protocol that the send buffer is full."""
        if self._application is not None:
            self._application.pause_writing()

    def resume_writing(self) -> None:
        """Notify the application's protocol that the send buffer has room again."""
        if self._application is not None:
            self._application.resume_writing()

    def _advance(self) -> None:
        try:
            if self._application is None:
                self._tls.do_handshake()
                self._begin()
            self._deliver()
        except (ssl.SSLWantReadError, ssl.SSLSyscallError):
            self._flush()
        except ssl.SSLError:
            # an unknown client certificate, or no TLS at all: send the alert, if there is one
            self._flush()
            self._transport.close()

    def _begin(self) -> None:
        assert self._deadline is not None, "the connection is open"
        self._deadline.cancel()
        self._flush()
        application = self._make_protocol()
        assert isinstance(application, asyncio.Protocol), "HTTP uses a stream protocol"
        self._application = application
        application.connection_made(self)

    def _deliver(self) -> None:
        """Pass decrypted data to the application. Raises SSLWantReadError when there is no more for now."""
        while not self._is_paused and not self._has_ended and not self._transport.is_closing():
            assert self._application is not None, "the handshake is complete"
            try:
                data = self._tls.read(READ_BYTES)
            except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
                data = b""
            self._flush()
            if data:
                self._application.data_received(data)
                continue
            self._has_ended = True
            if not self._application.eof_received():
                self.close()

    @property
    def _transport(self) -> asyncio.Transport:
        assert self._socket is not None, "the connection is open"
        return self._socket

    def _flush(self) -> None:
        if (data := self._outgoing.read()) and not self._transport.is_closing():
            self._transport.write(data)

    # -- called by the application's protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the underlying connection."""
        return self._tls if name == "ssl_object" else self._transport.get_extra_info(name, default)

    def is_closing(self) -> bool:
        """Return whether the connection is closed or closing."""
        return self._transport.is_closing()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the application's protocol."""
        assert isinstance(protocol, asyncio.Protocol), "only stream protocols are supported"
        self._application = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        """Return the application's protocol."""
        assert self._application is not None, "the handshake is complete"
        return self._application

    def is_reading(self) -> bool:
        """Return whether received data is passed on."""
        return not self._is_paused and not self._has_ended

    def pause_reading(self) -> None:
        """Stop passing on received data."""
        self._is_paused = True
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Continue passing on received data."""
        self._is_paused = False
        self._transport.resume_reading()
        # deferred, because the caller may be in the middle of handling data
        asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        if not self._transport.is_closing():
            self._advance()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the buffer sizes at which writing pauses and resumes."""
        self._transport.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """Return the number of bytes waiting to be sent."""
        return self._transport.get_write_buffer_size()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        """Return the buffer sizes at which writing pauses and resumes."""
        return self._transport.get_write_buffer_limits()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send data."""
        if data and not self._is_finished and not self._transport.is_closing():
            self._tls.write(data)
            self._flush()

    def can_write_eof(self) -> bool:
        """Return True: the connection can be half-closed."""
        return True

    def write_eof(self) -> None:
        """Close this side of the connection; the client may continue to send."""
        self._finish()
        if not self._transport.is_closing():
            self._transport.write_eof()

    def close(self) -> None:
        """Close both directions after sending what is buffered."""
        self._finish()
        self._transport.close()

    def abort(self) -> None:
        """Close the connection at once."""
        self._transport.abort()

    def _finish(self) -> None:
        if not self._is_finished and self._application is not None and not self._transport.is_closing():
            self._is_finished = True
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            self._flush()
