"""Handles for a container or an exec instance that work the same whether it runs on this node or on another."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Protocol

from shoal.engine.protocol import ContainerStream, Engine
from shoal.engine.streams.execs import check_runs
from shoal.engine.streams.port_stream import connect_port
from shoal.model.containers.container import (
    Container,
    ContainerSize,
    ExitStatus,
    FileChange,
    LogLine,
    LogOptions,
    PathStat,
    WaitCondition,
)
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, ProcessTable


class ContainerHandle(Protocol):
    """A container. Methods raise what the engine raises; for another node also Unavailable if it doesn't answer."""

    @property
    def container(self) -> Container:
        """The container as it was when it was looked up."""

    @property
    def exec_ids(self) -> tuple[str, ...]:
        """The ids of its exec instances that have not exited."""

    async def size(self) -> ContainerSize | None:
        """Return its disk space, or None if the version of its node doesn't say."""

    def log_batches(self, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Yield log lines, oldest first, in batches; with `follow`, until the container exits."""

    async def attach(self, options: AttachOptions) -> ContainerStream:
        """Attach to the container; the stream ends when it exits."""

    async def resize(self, height: int, width: int) -> None:
        """Resize the terminal."""

    async def stats(self) -> ContainerStats:
        """Return current resource usage."""

    async def top(self, ps_arguments: str) -> ProcessTable:
        """Return the processes as `ps` shows them."""

    async def kill(self, signal: str) -> None:
        """Send a signal to the main process."""

    async def wait(self, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """Wait until the container has exited, or for another condition."""

    async def exec_create(self, config: ExecConfig) -> ExecRecord:
        """Create an exec instance."""

    async def connect_port(self, port: int) -> ContainerStream:
        """Connect to a TCP port."""

    async def stat_path(self, path: str) -> PathStat:
        """Describe a path."""

    async def diff(self) -> tuple[FileChange, ...]:
        """Return the changes to the image's files."""

    def read_archive(self, path: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a path."""

    async def write_archive(
        self, path: str, archive: AsyncIterator[bytes], keeps_kinds: bool, gives_to_user: bool
    ) -> None:
        """Unpack a tar archive; see `Files.write_archive`."""


class ExecHandle(Protocol):
    """An exec instance. Raises the same errors as `ContainerHandle`."""

    @property
    def record(self) -> ExecRecord:
        """The instance as it was when it was looked up."""

    @property
    def container(self) -> Container:
        """Its container, as it was then."""

    async def start(self, detach: bool = False, console_size: tuple[int, int] | None = None) -> ContainerStream | None:
        """Start the command; returns None with `detach`."""

    async def resize(self, height: int, width: int) -> None:
        """Resize the terminal."""


class LocalContainer:
    """A container of this node's engine, by id or name. Raises NotFound."""

    def __init__(self, engine: Engine, container: str) -> None:
        self._engine = engine
        self._reference = container
        self.container = engine.get(container)

    @property
    def exec_ids(self) -> tuple[str, ...]:
        """See `ContainerHandle`."""
        return self._engine.execs.unfinished(self.container.id)

    async def size(self) -> ContainerSize:
        """See `ContainerHandle`."""
        return await self._engine.files.size(self.container.id)

    def log_batches(self, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """See `ContainerHandle`."""
        return self._engine.streams.log_batches(self.container.id, options)

    async def attach(self, options: AttachOptions) -> ContainerStream:
        """See `ContainerHandle`."""
        return await self._engine.streams.attach(self.container.id, options)

    async def resize(self, height: int, width: int) -> None:
        """See `ContainerHandle`."""
        await self._engine.streams.resize(self.container.id, height, width)

    async def stats(self) -> ContainerStats:
        """See `ContainerHandle`."""
        return await self._engine.streams.stats(self.container.id)

    async def top(self, ps_arguments: str) -> ProcessTable:
        """See `ContainerHandle`."""
        return await self._engine.streams.top(self.container.id, ps_arguments)

    async def kill(self, signal: str) -> None:
        """See `ContainerHandle`."""
        await self._engine.kill(self.container.id, signal)

    async def wait(self, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """See `ContainerHandle`."""
        return await self._engine.wait(self.container.id, condition)

    async def exec_create(self, config: ExecConfig) -> ExecRecord:
        """See `ContainerHandle`."""
        if (current := self._engine.get(self.container.id)).state.paused:
            check_runs(current, self._reference)  # names it as the client did
        return await self._engine.execs.create(self.container.id, config)

    async def connect_port(self, port: int) -> ContainerStream:
        return await connect_port(self.container, port)

    async def stat_path(self, path: str) -> PathStat:
        return await self._engine.files.stat_path(self.container.id, path)

    async def diff(self) -> tuple[FileChange, ...]:
        return await self._engine.files.diff(self.container.id)

    def read_archive(self, path: str) -> AsyncIterator[bytes]:
        return self._engine.files.read_archive(self.container.id, path)

    async def write_archive(
        self, path: str, archive: AsyncIterator[bytes], keeps_kinds: bool, gives_to_user: bool
    ) -> None:
        await self._engine.files.write_archive(self.container.id, path, archive, keeps_kinds, gives_to_user)


class LocalExec:
    """An exec instance in a container of this node's engine. Raises NotFound."""

    def __init__(self, engine: Engine, exec_id: str) -> None:
        self._engine = engine
        self.record = engine.execs.get(exec_id)
        self.container = engine.get(self.record.container_id)

    async def start(self, detach: bool = False, console_size: tuple[int, int] | None = None) -> ContainerStream | None:
        """See `ExecHandle`."""
        return await self._engine.execs.start(self.record.id, detach, console_size)

    async def resize(self, height: int, width: int) -> None:
        """See `ExecHandle`."""
        await self._engine.execs.resize(self.record.id, height, width)
