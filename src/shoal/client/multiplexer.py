"""Carries many connections over one stream, so that a command needs one SSH login.

OpenSSH's ControlMaster can't do this: Windows lacks it, and sshd allows only ten sessions on a login.
"""

from __future__ import annotations

import itertools
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import IO, NamedTuple

from shoal.client.exchange import CHUNK_BYTES

# A `dial-stdio` that doesn't know this request passes it to its daemon, which answers it as any other ping.
OFFER = b"HEAD /_ping HTTP/1.1\r\nHost: shoal\r\nX-Shoal-Multiplex: 1\r\n\r\n"
ACCEPTANCE = b"HTTP/1.1 101 Switching Protocols\r\n\r\n"
# unacknowledged frames of one connection; without this limit, a slow reader would fill memory or block the others
WINDOW_FRAMES = 128
# connection, kind, length. Empty data ends one direction; RESET says that nobody reads any more.
_HEADER = struct.Struct("!IBI")
_OPEN, _DATA, _ACKNOWLEDGE, _RESET = range(4)


class _Channel(NamedTuple):
    connection: socket.socket
    received: SimpleQueue[bytes]
    window: threading.Semaphore
    is_reset: threading.Event


class Multiplexer:
    """One end of the stream. The client calls `open`; the server passes `dial` to `run`."""

    def __init__(self, source: IO[bytes], write: Callable[[bytes], object]) -> None:
        self._source = source
        self._write = write
        self._write_lock = threading.Lock()
        self._numbers = itertools.count()
        self._channels: dict[int, _Channel] = {}
        self.has_ended = False

    def open(self) -> socket.socket:
        """Return a new connection to the other end's daemon."""
        ours, theirs = socket.socketpair()
        number = next(self._numbers)
        self._add(number, theirs)
        self._send(number, _OPEN)
        return ours

    def run(self, dial: Callable[[], socket.socket] | None = None) -> None:
        """Deliver frames until the stream ends."""
        with suppress(OSError, struct.error):
            while True:
                number, kind, length = _HEADER.unpack(self._source.read(_HEADER.size))
                data = self._source.read(length)
                if kind == _OPEN and dial is not None:
                    try:
                        self._add(number, dial())
                    except OSError:
                        self._send(number, _DATA)
                        self._send(number, _RESET)
                elif channel := self._channels.get(number):
                    _deliver(channel, kind, data)
        self.has_ended = True
        for channel in list(self._channels.values()):
            _deliver(channel, _DATA)
            _deliver(channel, _RESET)

    def _send(self, number: int, kind: int, data: bytes = b"") -> None:
        # `run` notices a broken stream
        with self._write_lock, suppress(OSError):
            self._write(_HEADER.pack(number, kind, len(data)) + data)

    def _add(self, number: int, connection: socket.socket) -> None:
        channel = _Channel(connection, SimpleQueue(), threading.Semaphore(WINDOW_FRAMES), threading.Event())
        self._channels[number] = channel
        if self.has_ended:
            _deliver(channel, _DATA)
        threading.Thread(target=self._carry, args=(number, channel), daemon=True).start()

    def _carry(self, number: int, channel: _Channel) -> None:
        writer = threading.Thread(target=self._write_received, args=(number, channel), daemon=True)
        writer.start()
        with suppress(OSError):
            while not channel.is_reset.is_set() and (data := channel.connection.recv(CHUNK_BYTES)):
                channel.window.acquire()
                self._send(number, _DATA, data)
        self._send(number, _DATA)
        writer.join()
        del self._channels[number]
        channel.connection.close()

    def _write_received(self, number: int, channel: _Channel) -> None:
        try:
            while data := channel.received.get():
                channel.connection.sendall(data)
                self._send(number, _ACKNOWLEDGE)
            channel.connection.shutdown(socket.SHUT_WR)
        except OSError:
            self._send(number, _RESET)


def _deliver(channel: _Channel, kind: int, data: bytes = b"") -> None:
    if kind == _DATA:
        channel.received.put(data)
        return
    if kind == _RESET:
        channel.is_reset.set()
    channel.window.release()
