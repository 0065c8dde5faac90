"""Copies a container's output from its FIFO or terminal to its log.

A FIFO is drained completely on every turn, because a program blocks on a full one whether or not it has finished a
line. Unfinished lines wait in a journal, so that a killed keeper neither loses nor repeats output.
"""

from __future__ import annotations

import os
import time

from shoal.engine.keeper.journal import TURN_BYTES, Journal
from shoal.engine.keeper.lines import encode_lines, split_pieces
from shoal.engine.keeper.listeners import Audience
from shoal.engine.keeper.logfile import LogFile


class FifoStream:
    """stdout or stderr of a container as a FIFO."""

    def __init__(self, name: str, path: str, log: LogFile, audience: Audience | None = None) -> None:
        self.name = name
        self.audience = Audience() if audience is None else audience
        self.log = log
        self.descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        self._journal = Journal(f"{path}.journal", log)
        # an earlier keeper may have been killed before logging what it had read
        self._is_behind = bool(self._journal.rest)

    def turn(self, at_end: bool = False) -> bool:
        """Read and log at most `TURN_BYTES`; return whether there may be more.

        With `at_end` the output has ended, so an unfinished last line is logged, too.
        """
        data = self._journal.take(self.descriptor)
        if not data and not at_end and not self._is_behind:
            return False
        self._is_behind = False
        # sent to listeners immediately, even without a newline: it may be a prompt
        self.audience.show(self.name, data)
        pieces, _ = split_pieces(self._journal.rest, at_end)
        if pieces:
            now_ns = time.time_ns()
            self._write(pieces, now_ns)
            self.log.forward(pieces, self.name, now_ns)
        return bool(data)

    def _write(self, pieces: list[bytes], now_ns: int) -> None:
        """Log pieces, with a separate write for each log file they go to."""
        lines = encode_lines(pieces, self.name, now_ns)
        written = 0
        try:
            while written < len(pieces):
                after = written + self.log.free_space(lines[written:])
                length, content = sum(map(len, pieces[written:after])), b"".join(lines[written:after])
                self._journal.begin(self.log, length, len(content))
                self.log.append(content)
                self._journal.forget(length)
                written = after
        except OSError as error:
            # as in Docker, output is dropped on a full disk rather than blocking the container
            self.log.note_loss(error)
            self._journal.forget(sum(map(len, pieces[written:])))

    def pending(self) -> bytes:
        """Return what listeners have received but no log has: an unfinished line."""
        return self._journal.rest

    def drain(self) -> None:
        """Log the remaining output after the exit. It is at most a full FIFO."""
        while self.turn():
            pass
        self.turn(at_end=True)

    def close(self) -> None:
        os.close(self.descriptor)
        self._journal.close()


class TerminalStream:
    """The master of a container's terminal. All output counts as stdout."""

    name = "stdout"

    def __init__(self, descriptor: int, log: LogFile, audience: Audience | None = None) -> None:
        self.descriptor = descriptor
        self.audience = Audience() if audience is None else audience
        self.log = log
        self._rest = b""
        os.set_blocking(descriptor, False)

    def turn(self, at_end: bool = False) -> bool:
        """Read and log at most `TURN_BYTES`; return whether there may be more."""
        try:
            data = os.read(self.descriptor, TURN_BYTES)
        except OSError:  # EIO: the last process using the terminal has exited; EAGAIN: no data
            data = b""
        if not data and not (at_end and self._rest):
            return False
        self.audience.show(self.name, data)
        pieces, length = split_pieces(self._rest + data, at_end)
        self._rest = (self._rest + data)[length:]
        now_ns = time.time_ns()
        try:
            self.log.write(encode_lines(pieces, self.name, now_ns))
        except OSError as error:
            self.log.note_loss(error)
        self.log.forward(pieces, self.name, now_ns)
        return bool(data)

    def pending(self) -> bytes:
        """Return what listeners have received but no log has: an unfinished line."""
        return self._rest

    def drain(self) -> None:
        """Log the remaining output after the exit."""
        while self.turn(at_end=True):
            pass

    def close(self) -> None:
        """Close the master."""
        os.close(self.descriptor)
