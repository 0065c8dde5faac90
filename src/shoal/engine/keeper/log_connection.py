"""The connection to a receiver of logs: datagrams or a stream, with or without TLS. Blocking."""

from __future__ import annotations

import select
import socket
import time
from typing import Any

from shoal.engine.keeper.log_formats import TOKEN_BYTES

CONNECT_SECONDS = 10.0
# a receiver that takes nothing for this long counts as unreachable
SILENCE_SECONDS = 30.0
_FAMILIES = {"unix": socket.AF_UNIX, "inet": socket.AF_INET, "inet6": socket.AF_INET6}


class LogConnection:
    """Connects when there is something to send. `settings` come from engine/logs/forwarding.py."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        address = settings["address"]
        self._address = address if isinstance(address, str) else tuple(address)
        self._timeout_seconds = settings.get("timeout_seconds") or SILENCE_SECONDS
        self._socket: socket.socket | None = None
        self._opened_at = 0.0

    @property
    def takes_batches(self) -> bool:
        """Whether several messages may be sent as one."""
        return bool(self._settings.get("is_stream") and not self._settings.get("is_acknowledged"))

    def open(self) -> socket.socket:
        """Connect unless connected. Raises OSError, after which the connection must be closed."""
        if self._socket is not None:
            return self._socket
        is_stream = self._settings.get("is_stream")
        if isinstance(self._address, str):
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM if is_stream else socket.SOCK_DGRAM)
            self._socket.settimeout(CONNECT_SECONDS)
            self._socket.connect(self._address)
        elif is_stream:
            self._socket = socket.create_connection(self._address, CONNECT_SECONDS)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls := self._settings.get("tls"):
                self._socket = _secure(self._socket, tls.get("name") or self._address[0], tls)
        else:
            self._socket = socket.socket(_FAMILIES[self._settings["family"]], socket.SOCK_DGRAM)
        self._socket.settimeout(self._timeout_seconds)
        self._opened_at = time.monotonic()
        return self._socket

    def send(self, message: bytes) -> None:
        """Send a message. Raises OSError, after which the connection must be closed."""
        if not self._settings.get("is_stream"):
            self.open().sendto(message, self._address)
            return
        self._close_if_ended()
        connection = self.open()
        connection.sendall(message)
        response = b""
        while self._settings.get("is_acknowledged") and message[-TOKEN_BYTES:] not in response:
            if not (data := connection.recv(256)):
                raise ConnectionResetError("the receiver closed the connection without an acknowledgement")
            response = response[-TOKEN_BYTES:] + data

    def _close_if_ended(self) -> None:
        lifetime_seconds = self._settings.get("lifetime_seconds")
        is_old = lifetime_seconds and time.monotonic() - self._opened_at > lifetime_seconds
        # the first write to a connection that the receiver has closed would succeed, and be lost
        if self._socket is not None and (is_old or _has_ended(self._socket, 0)):
            self.close()

    def finish(self) -> None:
        """Close the connection once the receiver has read everything.

        Closing it with unread data, such as the session tickets of TLS, resets it and discards what is on its way.
        """
        try:
            if self._socket is not None and self._settings.get("tls"):
                self._socket.shutdown(socket.SHUT_WR)
                _has_ended(self._socket, self._timeout_seconds)
        except OSError:
            pass  # it has ended already
        self.close()

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def _has_ended(connection: socket.socket, timeout_seconds: float) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(timeout_seconds * 1000))


def _secure(connection: socket.socket, host: str, tls: dict[str, Any]) -> socket.socket:
    import ssl  # several megabytes, which most keepers never need

    context = ssl.create_default_context()  # noqa: TID251 (an upgrade may have replaced the other modules by now)
    # Python 3.13 began to refuse home-made certificates that Docker accepts
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if tls.get("ca"):
        context.load_verify_locations(tls["ca"])
    if tls.get("certificate"):
        context.load_cert_chain(tls["certificate"], tls.get("key") or None, password="")
    if not tls["verifies"]:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context.wrap_socket(connection, server_hostname=host)
