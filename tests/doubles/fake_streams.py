"""Streams without processes, for the fake engine: a command echoes its input and exits when it ends.

They fulfil `protocol.ContainerStream`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.model.base import replace
from shoal.model.containers.container import Container, LogLine
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, Output, ProcessTable


class FakeStream:
    """A stream that echoes its input. `size` is the last size of its terminal."""

    def __init__(self, on_end: Callable[[], None] = lambda: None) -> None:
        self._pieces: asyncio.Queue[Output | None] = asyncio.Queue()
        self._on_end = on_end
        self.size = (0, 0)
        self.is_closed = False

    def say(self, data: bytes, stream: str = "stdout") -> None:
        """Add output."""
        self._pieces.put_nowait(Output(stream=stream, data=data))

    def end(self) -> None:
        """End the output."""
        self._on_end()
        self._pieces.put_nowait(None)

    async def read(self) -> Output | None:
        """Return the next piece of output, None at the end."""
        return await self._pieces.get()

    async def write(self, data: bytes) -> None:
        """Echo the input."""
        self.say(data)

    async def close_input(self) -> None:
        """End the stream."""
        self.end()

    async def close(self) -> None:
        """Do nothing."""
        self.is_closed = True


class FakeStreams:
    """Exec instances and attached clients of fake containers. `streams` lists their streams, newest last."""

    def __init__(self, clock: Clock, ids: Ids) -> None:
        self._clock = clock
        self._ids = ids
        self._execs: dict[str, ExecRecord] = {}
        self._streams_of_execs: dict[str, FakeStream] = {}
        self.streams: list[FakeStream] = []

    def exec_create(self, container: Container, config: ExecConfig) -> ExecRecord:
        """Create an exec instance."""
        if not config.arguments:
            raise InvalidArgument("No exec command specified")
        _check_runs(container)
        record = ExecRecord(id=self._ids.new_hex(), container_id=container.id, config=config)
        self._execs[record.id] = record
        return record

    def exec_start(self, exec_id: str, detach: bool) -> FakeStream | None:
        """Start a command that echoes its input and exits with code 0; a detached one exits at once."""
        record = self.exec_inspect(exec_id)
        if record.running or record.exit_code is not None:
            raise Conflict(f"Error: Exec command {exec_id} has already run")
        self._execs[exec_id] = replace(record, running=not detach, exit_code=0 if detach else None)
        if detach:
            return None
        stream = FakeStream(lambda: self._end(exec_id))
        self._streams_of_execs[exec_id] = stream
        self.streams.append(stream)
        return stream

    def _end(self, exec_id: str) -> None:
        self._execs[exec_id] = replace(self._execs[exec_id], running=False, exit_code=0)

    def exec_resize(self, exec_id: str, height: int, width: int) -> None:
        """Remember the size."""
        if not self.exec_inspect(exec_id).running:
            raise NotFound(f"process does not exist {exec_id}: not found")
        self._streams_of_execs[exec_id].size = (height, width)

    def exec_inspect(self, exec_id: str) -> ExecRecord:
        """Return an exec instance."""
        if exec_id not in self._execs:
            raise NotFound(f"No such exec instance: {exec_id}")
        return self._execs[exec_id]

    def attach(self, options: AttachOptions, lines: list[LogLine]) -> FakeStream:
        """Return a stream that begins with the log lines, if logs are requested."""
        stream = FakeStream()
        for line in lines if options.logs else ():
            stream.say(line.data, line.stream)
        if not options.stream:
            stream.end()
        self.streams.append(stream)
        return stream

    def stats(self, container: Container) -> ContainerStats:
        """Return a sample with no usage."""
        is_running = container.state.status == "running"
        return ContainerStats(at_ns=self._clock.now_ns(), process_count=1) if is_running else ContainerStats()

    def top(self, container: Container) -> ProcessTable:
        """Return a single process."""
        _check_runs(container)
        command = " ".join(container.config.command or ("fake",))
        return ProcessTable(titles=("PID", "CMD"), processes=((str(container.state.pid), command),))


def _check_runs(container: Container) -> None:
    if container.state.status != "running":
        raise Conflict(f"container {container.id} is not running")
