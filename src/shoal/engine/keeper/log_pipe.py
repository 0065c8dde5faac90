"""The FIFO through which a log plugin reads a container's output (see engine/logs/plugin_logs.py). Blocking."""

from __future__ import annotations

import contextlib
import fcntl
import os
import termios
import time

_UNREAD_SECONDS = 10.0
_POLL_SECONDS = 0.01


class LogPipe:
    """Like a `LogConnection`. Writes have no time limit, because the plugin couldn't read on after half a message."""

    takes_batches = True

    def __init__(self, path: str) -> None:
        self._path = path
        self._descriptor = -1
        self.hold()

    def hold(self) -> None:
        """Open the FIFO if the plugin reads it, so that it doesn't end while the container is silent."""
        with contextlib.suppress(OSError):
            if self._descriptor >= 0 and not os.fstat(self._descriptor).st_nlink:
                self.close()  # the plugin was restarted, and has a new one
            self._open()

    def _open(self) -> int:
        if self._descriptor < 0:
            self._descriptor = os.open(self._path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
            os.set_blocking(self._descriptor, True)
        return self._descriptor

    def send(self, message: bytes) -> None:
        """Write messages. Raises OSError, after which the pipe must be closed."""
        while message:
            message = message[os.write(self._open(), message) :]

    def finish(self) -> None:
        """Wait until the plugin has read everything, and remove the FIFO to tell the engine."""
        deadline = time.monotonic() + _UNREAD_SECONDS
        while self._has_unread_data() and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
        self.close()
        with contextlib.suppress(OSError):
            os.unlink(self._path)  # noqa: PTH108 - pathlib is a large import

    def _has_unread_data(self) -> bool:
        return self._descriptor >= 0 and any(fcntl.ioctl(self._descriptor, termios.FIONREAD, bytes(4)))

    def close(self) -> None:
        """Close the FIFO."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
