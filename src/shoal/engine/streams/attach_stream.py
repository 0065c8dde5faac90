"""The stream of an attached client: earlier output from the log, live output from the keeper, and input."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path

from shoal.engine.keeper_client import KeeperClient
from shoal.engine.keeper_listener import KeeperListener
from shoal.engine.logs.reader import read_log
from shoal.engine.runtime.log_options import keeps_log
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import Conflict, Unavailable
from shoal.lib.descriptors import Descriptor
from shoal.model.containers.container import Container, ContainerKind, LogLine, LogOptions, RunStatus
from shoal.model.containers.streams import AttachOptions, Output

EXIT_SECONDS = 1.0


class AttachStream:
    """See `protocol.ContainerStream`.

    Args:
        options: what the client asked for.
        lines: earlier output from the log, or None.
        listener: live output, or None if not wanted or if the container isn't running.
        stdin: the FIFO of the container's stdin, or None.
        accepts_input: whether the container's stdin is open, as a FIFO or through the listener's terminal.
        end_input: called when this client's input ends and the container's stdin should end with it.
        await_exit: returns when the container's exit is recorded.
    """

    def __init__(
        self,
        options: AttachOptions,
        lines: AsyncIterator[LogLine] | None,
        listener: KeeperListener | None,
        stdin: Path | None,
        accepts_input: bool,
        end_input: Callable[[], Awaitable[object]] | None = None,
        await_exit: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        wanted = {"stdout": options.stdout, "stderr": options.stderr}
        self._wanted = {name for name, is_wanted in wanted.items() if is_wanted}
        self._lines = lines
        self._listener = listener
        self._input: Descriptor | None = None
        self._stdin = stdin
        self._takes_input = listener is not None and options.stdin and accepts_input
        self._end_input = end_input if self._takes_input else None
        self._await_exit = await_exit
        self._begun = asyncio.Event()
        if listener is None or not listener.waits:
            self._open_input()

    def _open_input(self) -> None:
        """Open the container's stdin; the container is running by now."""
        if self._takes_input and self._listener is not None:
            self._input = self._listener.terminal
            if self._stdin is not None:
                with contextlib.suppress(OSError):  # nobody reads it, so input is dropped
                    self._input = Descriptor(os.open(self._stdin, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC))
        self._begun.set()

    async def read(self) -> Output | None:
        """Return the next piece of output, or None when the container exits."""
        while self._lines is not None:
            try:
                line = await anext(self._lines)
            except StopAsyncIteration:
                self._lines = None
            else:
                return Output(stream=line.stream, data=line.data)
        if not self._begun.is_set() and self._listener is not None:
            has_started = await self._listener.start()
            self._open_input()
            if not has_started:
                return None
        while self._listener is not None and (piece := await self._listener.read()) is not None:
            if piece.stream in self._wanted:
                return piece
        if self._listener is not None and self._await_exit is not None:
            # clients ask for the exit code next; a container may close its output and run on, though
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EXIT_SECONDS):
                    await self._await_exit()
        return None

    async def write(self, data: bytes) -> None:
        """Write input; dropped if the container doesn't read it."""
        await self._begun.wait()
        if self._input is not None and not await self._input.write(data):
            self._input = None

    async def close_input(self) -> None:
        """End this client's input.

        Without StdinOnce the container's stdin stays open for the next one, as in Docker.
        """
        await self._begun.wait()
        await self._leave_input()

    async def close(self) -> None:
        """Detach from the container."""
        await self._leave_input()
        if self._listener is not None:
            self._listener.close()

    async def _leave_input(self) -> None:
        self._close_input()
        end_input, self._end_input = self._end_input, None
        if end_input is not None and self._begun.is_set():
            with contextlib.suppress(Unavailable):
                await end_input()

    def _close_input(self) -> None:
        if self._input is not None and (self._listener is None or self._input is not self._listener.terminal):
            self._input.close()
        self._input = None


async def attach(
    layout: ContainerLayout,
    keeper: KeeperClient,
    container: Container,
    options: AttachOptions,
    await_exit: Callable[[], Awaitable[object]],
) -> AttachStream:
    """Attach to a container, whose exit `await_exit` waits for.

    Raises:
        Conflict: it is paused.
        Unavailable: the keeper does not answer.
    """
    config, listener, lines = container.config, None, None
    if container.state.paused:
        raise Conflict(f"container {container.id} is paused, unpause the container before attach")
    is_new = container.state.status == RunStatus.CREATED
    will_start = config.kind is ContainerKind.STANDALONE or (config.awaits_client and is_new)
    if options.stream and (will_start or container.state.status == RunStatus.RUNNING):
        listener = await keeper.listen(container.id, pending=options.logs, wait=will_start)
    if options.logs and keeps_log(config):
        # up to where the listener begins, so that no line is missing or repeated
        until_ns = listener.at_ns if listener is not None else 0
        wanted = LogOptions(stdout=options.stdout, stderr=options.stderr, until_ns=until_ns)
        lines = read_log(Path(container.log_path), wanted, lambda: True)
    stdin = layout.bundle(container.id) / "stdin" if config.open_stdin and not config.tty else None
    end_input = None
    if stdin is not None and config.closes_stdin_on_detach:
        end_input = partial(keeper.request, "close-stdin", id=container.id)
    return AttachStream(options, lines, listener, stdin, config.open_stdin, end_input, await_exit)
