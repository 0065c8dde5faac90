"""Passes the connections of a local socket on to a daemon."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from shoal.client.exchange import CHUNK_BYTES

# on Windows, neither Ctrl-C nor closing interrupts an accept without a time limit
ACCEPT_SECONDS = 0.5


def serve(listener: socket.socket, handle: Callable[[socket.socket], None]) -> None:
    """Handle each connection in a thread and then close it, until the listener is closed."""

    def run(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            handle(connection)

    while listener.fileno() >= 0:
        with suppress(OSError):
            listener.settimeout(ACCEPT_SECONDS)
            threading.Thread(target=run, args=(listener.accept()[0],), daemon=True).start()


def splice(local: socket.socket, remote: socket.socket, read_remote: Callable[[int], bytes]) -> None:
    """Copy bytes in both directions until the remote side has ended."""
    threading.Thread(target=_copy, args=(local.recv, remote, socket.SHUT_WR), daemon=True).start()
    _copy(read_remote, local, socket.SHUT_RDWR)


def _copy(read: Callable[[int], bytes], target: socket.socket, shutdown: int) -> None:
    with suppress(OSError):
        while data := read(CHUNK_BYTES):
            target.sendall(data)
    with suppress(OSError):
        socket.socket.shutdown(target, shutdown)
