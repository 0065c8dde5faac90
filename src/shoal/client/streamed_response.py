"""A streamed response that can be ended from another thread, even while that thread waits for data."""

from __future__ import annotations

import contextlib
import http.client
import socket


class FollowedResponse:
    """A response that arrives over time.

    Args:
        connection: that the request was sent on.
        response: whose headers were read.
        connected: the connection's socket, which http.client forgets once a response without a length begins.
    """

    def __init__(
        self, connection: http.client.HTTPConnection, response: http.client.HTTPResponse, connected: socket.socket
    ) -> None:
        self._connection = connection
        self._socket = connected
        self._response = response

    def read(self, amount: int, /) -> bytes:
        """Return at most `amount` bytes, none at the end."""
        return self._response.read1(amount)

    def readline(self, limit: int = -1, /) -> bytes:
        """Return one line."""
        return self._response.readline(limit)

    def stop(self) -> None:
        """End the stream: a read that is waiting in another thread returns."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()
