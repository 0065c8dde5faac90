"""Forwards a container's output to the receiver of its log driver, in addition to the log on disk.

Messages wait in a buffer, and a thread sends them, so that no receiver can hold up the keeper. When the buffer is full,
a slow receiver slows the container down (unless the mode is `non-blocking`); for an unreachable one, lines are dropped.

The engine has validated the settings (engine/logs/forwarding.py). Those of a container that an earlier version started
have no keys for streams and buffers.
"""

from __future__ import annotations

import errno
import os
import threading
import time
from collections import deque
from typing import Any

from shoal.engine.keeper.log_collector import LogCollector
from shoal.engine.keeper.log_connection import LogConnection
from shoal.engine.keeper.log_formats import (
    Part,
    fluentd_message,
    gelf_messages,
    journal_entry,
    plugin_entry,
    splunk_events,
    syslog_line,
)
from shoal.engine.keeper.log_pipe import LogPipe
from shoal.engine.keeper.processes import RareComplaint

BUFFER_BYTES = 8 << 20
RETRY_SECONDS = 1.0
# how long the last lines of a container that has exited wait for an unreachable receiver
LINGER_SECONDS = 60.0
_IDLE_SECONDS = 5.0
_BATCH_BYTES = 64 * 1024


class Forwarder:
    """Forwards the lines of one container. `settings` define receiver and format."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        kind = LogCollector if settings["kind"] == "splunk" else LogConnection
        self._connection = LogPipe(settings["address"]) if settings["kind"] == "plugin" else kind(settings)
        self._changed = threading.Condition()
        self._buffer: deque[bytes] = deque()
        self._free_bytes: int = settings.get("buffer_bytes") or BUFFER_BYTES
        self._is_reachable = True
        self._closed_at: float | None = None
        self._partial: dict[str, tuple[str, int]] = {}  # by stream: id of the long line, and its pieces so far
        self._failure, self._loss = RareComplaint(), RareComplaint()
        try:
            threading.Thread(target=self._run, daemon=True).start()
        except RuntimeError as error:
            raise OSError(errno.EAGAIN, str(error)) from None

    @property
    def holds_back(self) -> bool:
        """Whether the container's output should wait until the receiver has caught up."""
        return self._is_full() and self._is_reachable and self._settings.get("blocks", True)

    def _is_full(self) -> bool:
        return self._free_bytes <= 0 or 0 < self._settings.get("buffer_messages", 0) <= len(self._buffer)

    def send(self, pieces: list[bytes], stream: str, at_ns: int) -> None:
        """Forward lines that arrived at the same time."""
        with self._changed:
            for piece in pieces:
                if self._is_full() and not self.holds_back:
                    self._loss.make(f"lines for {self._settings['address']} are dropped: the buffer is full")
                    break
                messages = self._encode(piece, stream, at_ns)
                self._buffer += messages
                self._free_bytes -= sum(map(len, messages))
            self._changed.notify()

    def close(self) -> None:
        """Let the thread end once it has sent the rest."""
        with self._changed:
            self._closed_at = time.monotonic()
            self._changed.notify()

    def _encode(self, piece: bytes, stream: str, at_ns: int) -> list[bytes]:
        settings, line = self._settings, piece.removesuffix(b"\n")
        match settings["kind"]:
            case "journald":
                return [journal_entry(settings, line, stream, self._part(stream, line != piece))]
            case "gelf":
                return gelf_messages(settings, line, stream, at_ns)
            case "fluentd":
                return [fluentd_message(settings, line, stream, at_ns, self._part(stream, line != piece))]
            case "splunk":
                return splunk_events(settings, line, stream, at_ns)
            case "plugin":
                return [plugin_entry(line, stream, at_ns, self._part(stream, line != piece))]
        return [syslog_line(settings, line, stream, at_ns)] if line else []

    def _part(self, stream: str, ends_line: bool) -> Part | None:
        """Count a piece of a long line; None for a whole line."""
        if ends_line and stream not in self._partial:
            return None
        line_id, count = self._partial.pop(stream, (os.urandom(32).hex(), 0))
        if not ends_line:
            self._partial[stream] = (line_id, count + 1)
        return Part(line_id, count + 1, ends_line)

    def _run(self) -> None:
        try:
            while (batch := self._take()) and self._deliver(batch):
                pass
        finally:
            self._is_reachable = False
            self._connection.finish()

    def _take(self) -> bytes:
        """Wait for the next messages; return nothing after the last."""
        batch = bytearray()
        with self._changed:
            while not self._buffer and self._closed_at is None:
                if not self._changed.wait(_IDLE_SECONDS) and isinstance(self._connection, LogPipe):
                    self._connection.hold()
            while self._buffer and (not batch or (self._connection.takes_batches and len(batch) < _BATCH_BYTES)):
                batch += self._buffer.popleft()
            self._free_bytes += len(batch)
        return bytes(batch)

    def _deliver(self, batch: bytes) -> bool:
        """Send messages, again and again if necessary; return False when it is time to give up."""
        while True:
            try:
                self._connection.send(batch)
            except OSError as error:
                self._connection.close()
                self._failure.make(f"cannot forward lines to {self._settings['address']}: {error}")
                if error.errno == errno.EMSGSIZE:
                    return True  # another attempt would fail, too
                self._is_reachable = False
                if self._closed_at is not None and time.monotonic() - self._closed_at > LINGER_SECONDS:
                    return False
                time.sleep(self._settings.get("retry_seconds") or RETRY_SECONDS)
            else:
                self._is_reachable = True
                return True


def wait_for_forwarders(timeout_seconds: float) -> None:
    """Give closed forwarders time to send the rest before the keeper exits. It has no other threads."""
    deadline = time.monotonic() + timeout_seconds
    for thread in threading.enumerate():
        if thread.daemon:
            thread.join(max(0.0, deadline - time.monotonic()))
