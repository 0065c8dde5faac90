"""The FIFOs of a process that runs probes: requests on stdin, exit codes on stdout, output on stderr.

Output is read continuously so that no probe blocks on it; only its beginning is kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

OUTPUT_BYTES_READ = 64 * 1024
OUTPUT_BYTES_KEPT = 8 * 1024
_MAX_RESPONSE_BYTES = 64


class ProbePipes:
    """Newly created FIFOs.

    Args:
        directory: where to create them.
        takes_input: whether the process reads requests line by line and answers each with a line; otherwise everything
            it
        writes is output.
    """

    def __init__(self, directory: Path, takes_input: bool) -> None:
        self.names = ("stdin", "stdout", "stderr") if takes_input else ("stdout", "stderr")
        for name in ("stdin", "stdout", "stderr"):
            (directory / name).unlink(missing_ok=True)
        os.mkfifo(directory / "stderr", 0o600)
        if takes_input:
            os.mkfifo(directory / "stdin", 0o600)
            os.mkfifo(directory / "stdout", 0o600)
        else:
            # one FIFO under two names keeps stdout and stderr in order
            os.link(directory / "stderr", directory / "stdout")
        self._loop = asyncio.get_running_loop()
        self._requests = _open(directory / "stdin") if takes_input else -1
        self._responses = _open(directory / "stdout") if takes_input else -1
        self._output = _open(directory / "stderr")
        self._kept = b""
        self._exit_code: asyncio.Future[int] | None = None
        self._part = b""
        self._loop.add_reader(self._output, self._read_output)
        if takes_input:
            self._loop.add_reader(self._responses, self._read_response)

    def request(self) -> None:
        """Request a probe and discard earlier output."""
        self.pop_output()
        self._part = b""
        self._exit_code = self._loop.create_future()
        # an empty FIFO always has room for a byte
        os.write(self._requests, b"\n")

    async def exit_code(self) -> int:
        """Wait for the exit code of the requested probe."""
        assert self._exit_code is not None, "no probe was requested"
        return await self._exit_code

    def pop_output(self) -> bytes:
        """Return the output since the last call."""
        self._read_output()
        kept, self._kept = self._kept, b""
        return kept

    def close(self) -> None:
        """Close everything; a process that waits for a request exits."""
        for descriptor in (self._responses, self._output):
            if descriptor >= 0:
                self._loop.remove_reader(descriptor)
        for descriptor in {self._requests, self._responses, self._output} - {-1}:
            os.close(descriptor)
        self._requests = self._responses = self._output = -1
        if self._exit_code is not None:
            self._exit_code.cancel()

    def _read_output(self) -> None:
        if self._output >= 0:
            with contextlib.suppress(BlockingIOError):
                data = os.read(self._output, OUTPUT_BYTES_READ)
                self._kept += data[: OUTPUT_BYTES_KEPT - len(self._kept)]

    def _read_response(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._part = (self._part + os.read(self._responses, OUTPUT_BYTES_READ))[-_MAX_RESPONSE_BYTES:]
        line, newline, _ = self._part.partition(b"\n")
        if newline and self._exit_code is not None and not self._exit_code.done():
            self._exit_code.set_result(int(line) if line.strip().isdigit() else 1)


def _open(path: Path) -> int:
    # open both ends, so that neither side ever finds the other missing
    return os.open(path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
