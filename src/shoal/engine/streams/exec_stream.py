"""Output and input of one exec instance, on file descriptors."""

from __future__ import annotations

import asyncio
import contextlib
import os
import termios
from collections.abc import Iterable
from pathlib import Path

from shoal.errors import InvalidArgument
from shoal.lib.descriptors import Descriptor
from shoal.model.containers.streams import Output

# pieces of output queued for a slow client; beyond that the command blocks
QUEUE_PIECES = 16
# as in Docker: how long to wait after the exit for child processes that keep the output open
GRACE_SECONDS = 2.0
_GRACE_CHECKS = 4


class ExecStream:
    """See `protocol.ContainerStream`. `ended` is set when the command has exited.

    Created empty; given FIFOs before the start (which opens their other ends) or a terminal after it, then started with
    `begin`.
    """

    def __init__(self, ended: asyncio.Event) -> None:
        self._ended = ended
        self._queue: asyncio.Queue[Output | None] = asyncio.Queue(QUEUE_PIECES)
        self._outputs: dict[str, Descriptor] = {}
        self._input: Descriptor | None = None
        self._input_guard = -1
        self._terminal: Descriptor | None = None
        self._is_let_go = False
        self._task: asyncio.Task[None] | None = None

    def open_fifos(self, directory: Path, names: Iterable[str]) -> None:
        """Open our ends of the FIFOs called `names` (for stdin, stdout and stderr) in `directory`."""
        for name in names:
            path = directory / name
            if name == "stdin":
                # with our own reader open, the FIFO can be opened for writing before the command exists
                self._input_guard = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
                self._input = Descriptor(os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC))
            else:
                self._outputs[name] = Descriptor(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC))

    def use_terminal(self, master: int, attach_stdin: bool) -> None:
        """Use the master of the command's terminal."""
        self._terminal = Descriptor(master)
        self._outputs["stdout"] = self._terminal
        self._input = self._terminal if attach_stdin else None

    def begin(self) -> None:
        """Start reading the command's output."""
        self._close_guard()
        self._task = asyncio.create_task(self._read_all(), name="exec output")

    def resize(self, height: int, width: int) -> bool:
        """Resize the terminal; returns False if there is none. Raises InvalidArgument."""
        if self._terminal is None or self._terminal.number < 0:
            return False
        try:
            termios.tcsetwinsize(self._terminal.number, (height, width))
        except (OverflowError, ValueError):
            raise InvalidArgument(f"invalid terminal size {height}x{width}") from None
        except OSError:
            return False
        return True

    async def read(self) -> Output | None:
        """Return the next piece of output, or None once the command has exited and everything was read."""
        if self._is_let_go:
            return None
        return await self._queue.get()

    async def write(self, data: bytes) -> None:
        """Write input; dropped if the command doesn't read any more."""
        if self._input is not None and not await self._input.write(data):
            await self.close_input()

    async def close_input(self) -> None:
        """Close the command's stdin; a terminal stays open."""
        if self._input is not None and self._input is not self._terminal:
            self._input.close()

    async def close(self) -> None:
        """Detach: the command keeps running and its further output is dropped."""
        self._is_let_go = True
        await self.close_input()
        self._empty()

    async def abort(self) -> None:
        """Close everything at once; the command sees its streams break."""
        self._is_let_go = True
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        self._close_all()

    def _empty(self) -> None:
        with contextlib.suppress(asyncio.QueueEmpty):
            while True:
                self._queue.get_nowait()

    async def _read_all(self) -> None:
        try:
            readers = [asyncio.create_task(self._pump(name, output)) for name, output in self._outputs.items()]
            ended = asyncio.create_task(self._ended.wait())
            try:
                await ended
                await self._wait_for_the_rest(readers)
            finally:
                for task in (*readers, ended):
                    task.cancel()
                await asyncio.gather(*readers, ended, return_exceptions=True)
            if not self._is_let_go:
                await self._queue.put(None)
        finally:
            self._close_all()

    async def _wait_for_the_rest(self, readers: list[asyncio.Task[None]]) -> None:
        """Wait until the remaining output is read, but not for child processes that keep it open."""
        idle = 0
        while readers and idle < _GRACE_CHECKS:
            _, pending = await asyncio.wait(readers, timeout=GRACE_SECONDS / _GRACE_CHECKS)
            if not pending:
                return
            # if the queue is full, the client is slow and the rest is still to come
            idle = 0 if self._queue.full() else idle + 1

    async def _pump(self, name: str, output: Descriptor) -> None:
        while data := await output.read():
            if not self._is_let_go:
                await self._queue.put(Output(stream=name, data=data))

    def _close_guard(self) -> None:
        if self._input_guard >= 0:
            os.close(self._input_guard)
            self._input_guard = -1

    def _close_all(self) -> None:
        self._close_guard()
        for descriptor in (*self._outputs.values(), self._input):
            if descriptor is not None:
                descriptor.close()
