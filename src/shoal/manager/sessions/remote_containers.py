"""Access to containers and files on other nodes: calls over streams that those nodes open to this manager."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress

from shoal.engine.protocol import ContainerStream
from shoal.errors import NotFound, ShoalError
from shoal.manager.sessions.idle_streams import IdleStreams, UsedStream
from shoal.model.base import Call, Done
from shoal.model.containers.container import (
    ArchivedLine,
    ContainerSize,
    ExitStatus,
    FileChange,
    LogLine,
    LogOptions,
    PathStat,
    RunStatus,
    WaitCondition,
)
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, Output, ProcessTable
from shoal.model.containers.volume import Volume
from shoal.model.relay import (
    MAX_INPUT_FRAMES,
    AttachContainer,
    AwaitExit,
    ConnectPort,
    ContainerFound,
    CreateExec,
    DescribePath,
    ExecFound,
    FindPaths,
    Input,
    InputEnded,
    InputTaken,
    InspectContainer,
    InspectExec,
    ListChanges,
    ListProcesses,
    LogBatchReply,
    OutputChunk,
    PathsFound,
    ReadArchive,
    ReadArchivedLogs,
    ReadBlob,
    ReadLogs,
    ResizeContainer,
    ResizeExec,
    SampleUsage,
    SendSignal,
    StartExec,
    WriteArchive,
)
from shoal.rpc.link import LinkClosed
from shoal.rpc.relay import A, ManagerEnd, expect

# execs created through this manager that clients can still refer to; beyond this limit the oldest are forgotten
MAX_EXECS_KNOWN = 10_000
# after this time without an answer, a stream that was idle is given up for a new one
REUSE_SECONDS = 1.5

# opens a stream to a node, through the leader if necessary. Raises Unavailable.
OpenStream = Callable[[str], Awaitable[ManagerEnd]]


class RemoteStream:
    """A `ContainerStream` of a process on another node."""

    def __init__(self, end: ManagerEnd) -> None:
        self._end = end
        self._may_send = asyncio.Semaphore(MAX_INPUT_FRAMES)
        # from then on, the stream to the node may serve another request
        self._has_ended = False

    async def read(self) -> Output | None:
        """Return the next output, None at the end. Raises Unavailable if the node does not respond."""
        while not self._has_ended:
            match await self._end.receive():
                case OutputChunk(stream=stream, data=data):
                    return Output(stream=stream, data=data)
                case InputTaken():
                    self._may_send.release()
                case Done():
                    self._has_ended = self._end.is_idle = True
                case other:
                    raise ShoalError(f"unexpected {type(other).__name__} from the node in a process stream")
        return None

    async def write(self, data: bytes) -> None:
        """Send input, waiting until the process accepts it. Ignored after the end of the stream."""
        if data:
            await self._may_send.acquire()
            await self._send(Input(data=data))

    async def close_input(self) -> None:
        """Signal the end of the input."""
        await self._send(InputEnded())

    async def _send(self, frame: Input | InputEnded) -> None:
        if self._has_ended:
            return
        try:
            await self._end.send(frame)
        except LinkClosed:
            # the next read reports the reason
            return

    async def close(self) -> None:
        if not self._has_ended:
            self._end.close()


class RemoteContainer:
    """A `ContainerHandle` that sends calls over one stream, one at a time."""

    def __init__(
        self, end: ManagerEnd, task_id: str, found: ContainerFound, note_exec: Callable[[ExecRecord], None]
    ) -> None:
        self._end = end
        self._task_id = task_id
        self.container = found.container
        self.exec_ids = found.exec_ids
        self._note_exec = note_exec

    async def size(self) -> ContainerSize | None:
        return (await self._end.request(InspectContainer(task_id=self._task_id, with_size=True))).size

    async def log_batches(self, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Yield log lines, oldest first, in batches; with `follow` until the container stops."""
        await self._end.send(ReadLogs(task_id=self._task_id, options=options))
        while True:
            match await self._end.receive():
                case LogBatchReply(lines=lines):
                    yield lines
                case Done():
                    return
                case other:
                    raise ShoalError(f"unexpected {type(other).__name__} from the node instead of a log line")

    async def attach(self, options: AttachOptions) -> ContainerStream:
        """Attach to the container's main process."""
        await self._end.request(AttachContainer(task_id=self._task_id, options=options))
        return RemoteStream(self._end)

    async def resize(self, height: int, width: int) -> None:
        """Resize the terminal, in characters."""
        await self._end.request(ResizeContainer(task_id=self._task_id, height=height, width=width))

    async def stats(self) -> ContainerStats:
        """Return the current resource usage."""
        return (await self._end.request(SampleUsage(task_id=self._task_id))).stats

    async def top(self, ps_arguments: str) -> ProcessTable:
        """Return the processes as listed by `ps`."""
        call = ListProcesses(task_id=self._task_id, ps_arguments=ps_arguments)
        return (await self._end.request(call)).table

    async def kill(self, signal: str) -> None:
        """Send a signal to the main process."""
        await self._end.request(SendSignal(task_id=self._task_id, signal=signal))

    async def wait(self, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """Wait until the container has stopped. Tasks' containers run only once, so all conditions are equivalent."""
        del condition
        return (await self._end.request(AwaitExit(task_id=self._task_id))).status

    async def exec_create(self, config: ExecConfig) -> ExecRecord:
        """Create an exec without starting it."""
        record = (await self._end.request(CreateExec(task_id=self._task_id, config=config))).record
        self._note_exec(record)
        return record

    async def connect_port(self, port: int) -> ContainerStream:
        await self._end.request(ConnectPort(task_id=self._task_id, port=port))
        return RemoteStream(self._end)

    async def stat_path(self, path: str) -> PathStat:
        return (await self._end.request(DescribePath(task_id=self._task_id, path=path))).stat

    async def diff(self) -> tuple[FileChange, ...]:
        return (await self._end.request(ListChanges(task_id=self._task_id))).changes

    def read_archive(self, path: str) -> AsyncIterator[bytes]:
        return (chunk.data async for chunk in self._end.replies(ReadArchive(task_id=self._task_id, path=path)))

    async def write_archive(
        self, path: str, archive: AsyncIterator[bytes], keeps_kinds: bool, gives_to_user: bool
    ) -> None:
        call = WriteArchive(task_id=self._task_id, path=path, keeps_kinds=keeps_kinds, gives_to_user=gives_to_user)
        await self._end.request(call)
        unacknowledged = 0
        async for data in archive:
            await self._end.send(Input(data=data))
            unacknowledged += 1
            if unacknowledged == MAX_INPUT_FRAMES:
                await self._end.receive()
                unacknowledged -= 1
        await self._end.send(InputEnded())
        await RemoteStream(self._end).read()


class RemoteExec:
    """An `ExecHandle` for a command on another node."""

    def __init__(self, end: ManagerEnd, found: ExecFound) -> None:
        self._end = end
        self.record = found.record
        self.container = found.container

    async def start(self, detach: bool = False, console_size: tuple[int, int] | None = None) -> ContainerStream | None:
        """Start the command; return its stream, or None with `detach`."""
        call = StartExec(exec_id=self.record.id, detach=detach, console_size=console_size)
        if detach:
            await self._end.send(call)
            expect(await self._end.receive(), Done)
            return None
        await self._end.request(call)
        return RemoteStream(self._end)

    async def resize(self, height: int, width: int) -> None:
        """Resize the terminal, in characters."""
        await self._end.request(ResizeExec(exec_id=self.record.id, height=height, width=width))


async def _request_or_close(end: ManagerEnd, call: Call[A]) -> A:
    try:
        return await end.request(call)
    except BaseException:
        end.close()
        raise


class RemoteContainers:
    """Opens containers and execs on other nodes."""

    def __init__(self, open_stream: OpenStream) -> None:
        self._open_stream = open_stream
        self._idle = IdleStreams()
        self._nodes_of_execs: OrderedDict[str, str] = OrderedDict()

    @asynccontextmanager
    async def container(self, node_id: str, task_id: str, needs_state: bool = True) -> AsyncIterator[RemoteContainer]:
        """Open the container of a task on a node. Unless it `needs_state`, that may be from the previous request.

        Raises Unavailable (the node does not respond), NotFound.
        """
        idle = self._idle.take(node_id)
        if not needs_state and idle is not None and idle.container is not None and idle.task_id == task_id:
            end, found = idle.end, idle.container
        else:
            end, found = await self._inspect(node_id, idle, InspectContainer(task_id=task_id))
        used = UsedStream(end, task_id, found)

        def note_exec(record: ExecRecord) -> None:
            self._note_exec(record.id, node_id)
            if found.container.state.status == RunStatus.RUNNING:
                used.new_exec = ExecFound(record=record, container=found.container)

        try:
            yield RemoteContainer(end, task_id, found, note_exec)
        finally:
            self._idle.put(node_id, used)

    @asynccontextmanager
    async def command(self, exec_id: str) -> AsyncIterator[RemoteExec]:
        """Open an exec that was created through this manager. Raises Unavailable, NotFound."""
        node_id = self._nodes_of_execs.get(exec_id)
        if node_id is None:
            raise NotFound(f"No such exec instance: {exec_id}")
        idle = self._idle.take(node_id)
        if idle is not None and idle.new_exec is not None and idle.new_exec.record.id == exec_id:
            end, found = idle.end, idle.new_exec
        else:
            end, found = await self._inspect(node_id, idle, InspectExec(exec_id=exec_id))
        try:
            yield RemoteExec(end, found)
        finally:
            self._idle.put(node_id, UsedStream(end))

    async def _inspect(self, node_id: str, idle: UsedStream | None, call: Call[A]) -> tuple[ManagerEnd, A]:
        """Make a call that is safe to repeat; return the stream that has answered, and the answer."""
        if idle is not None:
            with suppress(LinkClosed, TimeoutError):
                async with asyncio.timeout(REUSE_SECONDS):
                    return idle.end, await _request_or_close(idle.end, call)
        end = await self._open_stream(node_id)
        return end, await _request_or_close(end, call)

    async def request(self, node_id: str, call: Call[A]) -> A:
        """Return a node's response. Raises Unavailable, or the node's refusal."""
        async with self._open_end(node_id) as end:
            return await end.request(call)

    async def find_paths(self, node_id: str, paths: Sequence[str]) -> PathsFound:
        """Return the paths and devices that a node's host has. Raises like `request`."""
        return await self.request(node_id, FindPaths(paths=tuple(paths)))

    async def find_volumes(self, node_id: str, patterns: Sequence[str]) -> tuple[Volume, ...] | None:
        """Return a node's volumes with these names. Raises like `request`."""
        return (await self.request(node_id, FindPaths(paths=(), volumes=tuple(patterns)))).volumes

    async def archived_logs(
        self, node_id: str, service_ids: tuple[str, ...], options: LogOptions, stack: str
    ) -> AsyncIterator[tuple[ArchivedLine, ...]]:
        """Yield the lines of a node's removed tasks. Raises Unavailable."""
        async with self._open_end(node_id) as end:
            async for reply in end.replies(ReadArchivedLogs(service_ids=service_ids, options=options, stack=stack)):
                yield reply.lines

    async def read_blob(
        self, node_id: str, digest: str, offset: int = 0, manifest_of: str = ""
    ) -> AsyncGenerator[bytes, None]:
        """Yield a blob of an image on a node, from a position on; see `ReadBlob`.

        Raises Unavailable, NotFound.
        """
        async with self._open_end(node_id) as end:
            async for chunk in end.replies(ReadBlob(digest=digest, offset=offset, manifest_of=manifest_of)):
                yield chunk.data

    @asynccontextmanager
    async def _open_end(self, node_id: str) -> AsyncIterator[ManagerEnd]:
        end = await self._open_stream(node_id)
        try:
            yield end
        finally:
            end.close()

    def _note_exec(self, exec_id: str, node_id: str) -> None:
        self._nodes_of_execs[exec_id] = node_id
        while len(self._nodes_of_execs) > MAX_EXECS_KNOWN:
            self._nodes_of_execs.popitem(last=False)
