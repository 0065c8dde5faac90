"""The node's side of relayed streams: serves managers' requests about containers of this swarm's tasks, and images.

The agent opens and closes the streams. Containers that don't belong to a task of this node are not accessible.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing
from fnmatch import fnmatchcase
from functools import partial
from typing import NoReturn

import structlog

from shoal.core.tasks.container_config import NODE_ID_LABEL
from shoal.engine.handles import LocalContainer, LocalExec
from shoal.engine.protocol import ContainerStream, Engine
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unimplemented
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import STREAM_THREADS
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, Container
from shoal.model.relay import (
    MAX_INPUT_FRAMES,
    ArchivedLines,
    AttachContainer,
    AwaitExit,
    BlobChunk,
    ChangesListed,
    ConnectPort,
    ContainerCall,
    ContainerFound,
    CreateExec,
    DescribePath,
    Done,
    ExecCall,
    ExecFound,
    Exited,
    Failed,
    FileCall,
    FindPaths,
    Input,
    InputEnded,
    InputTaken,
    InspectContainer,
    InspectExec,
    KeepAlive,
    ListChanges,
    ListProcesses,
    LogBatchReply,
    LogLineReply,
    OutputChunk,
    PathDescribed,
    PathsFound,
    ProcessesListed,
    ReachManager,
    ReadArchive,
    ReadArchivedLogs,
    ReadBlob,
    ReadLogs,
    ResizeContainer,
    ResizeExec,
    SampleUsage,
    SendSignal,
    StartExec,
    StreamOpened,
    ToNode,
    UsageSampled,
    WriteArchive,
)
from shoal.model.routes import ReadRouteLog, RouteLogRead
from shoal.model.usage import ReadUsage, UsageRead
from shoal.model.volumes.calls import CopyFrame, DataCall
from shoal.rpc.link import Frames, LinkClosed
from shoal.rpc.relay import BEAT_SECONDS, NodeEnd

_log = structlog.get_logger(__name__)

# the connection to a manager that exceeds its limit is closed
_MAX_INBOX_FRAMES = MAX_INPUT_FRAMES + 2
_BLOB_CHUNK_BYTES = 1 << 19

_Inbox = asyncio.Queue[ToNode | ShoalError]
# answers a request about data, given the stream and a function that returns its next frame
HandleData = Callable[[NodeEnd, Callable[[], Awaitable[ToNode]], DataCall], Awaitable[None]]


class StreamServer:
    """Serves requests of managers.

    Args:
        engine: has the containers.
        node_id: id of this node; containers of its tasks are labelled with it.
        handle_data: serves moves, backups and leases.
        read_usage: says what the host or a service has used.
        reach_manager: connects to a manager's address.
        read_route_log: returns the requests that the gateway has logged.
    """

    def __init__(
        self,
        engine: Engine,
        node_id: str,
        handle_data: HandleData | None = None,
        read_usage: Callable[[ReadUsage], Awaitable[UsageRead]] | None = None,
        reach_manager: Callable[[ReachManager], Awaitable[None]] | None = None,
        read_route_log: Callable[[ReadRouteLog], Awaitable[RouteLogRead]] | None = None,
    ) -> None:
        self._read_route_log = read_route_log
        self._reach_manager = reach_manager
        self._read_usage = read_usage
        self._handle_data = handle_data
        self._engine = engine
        self._node_id = node_id

    async def serve(self, frames: Frames) -> None:
        """Serve one request after another until the manager closes the stream: only it knows when it has read
        everything.
        """
        end = NodeEnd(frames)
        inbox: _Inbox = asyncio.Queue(_MAX_INBOX_FRAMES)
        tasks = [
            asyncio.create_task(_read(end, inbox), name="stream input"),
            asyncio.create_task(self._handle_all(end, inbox), name="stream calls"),
            asyncio.create_task(_beat(end), name="stream beat"),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(*tasks)
            frames.close()
        for task in done:
            error = task.exception()
            if error is not None and not isinstance(error, LinkClosed):
                _log.warning("a stream to a manager failed", reason=str(error))

    async def _handle_all(self, end: NodeEnd, inbox: _Inbox) -> NoReturn:
        while True:
            call = await inbox.get()
            try:
                if isinstance(call, ShoalError):
                    raise call
                await self._handle(end, inbox, call)
            except LinkClosed:
                raise
            except ShoalError as error:
                await end.send(Failed(status=error.status, message=error.message))
            except Exception as error:
                _log.exception("a manager's request failed", call=type(call).__name__)
                await end.send(Failed(status=500, message=f"{type(error).__name__}: {error}"))

    async def _handle(self, end: NodeEnd, inbox: _Inbox, call: ToNode) -> None:
        if isinstance(call, DataCall | CopyFrame):
            if self._handle_data is None or isinstance(call, CopyFrame):
                raise Unimplemented(f"this node does not expect {type(call).__name__}")
            await self._handle_data(end, partial(_next_frame, inbox), call)
            return
        match call:
            case AttachContainer():
                stream = await self._container(call.task_id).attach(call.options)
                await _carry(end, inbox, stream)
                await end.send(Done())
            case ConnectPort():
                await _carry(end, inbox, await self._container(call.task_id).connect_port(call.port))
                await end.send(Done())
            case DescribePath() | ListChanges() | ReadArchive() | WriteArchive():
                await _handle_file_call(end, inbox, self._container(call.task_id), call)
            case StartExec():
                opened = await self._exec(call.exec_id).start(call.detach, call.console_size)
                if opened is not None:
                    await _carry(end, inbox, opened)
                await end.send(Done())
            case InspectExec() | ResizeExec():
                await self._handle_exec_call(end, call)
            case FindPaths() | ReadUsage() | ReadRouteLog() | ReachManager() | ReadBlob() | ReadArchivedLogs():
                await self._handle_node_call(end, call)
            case Input() | InputEnded():
                # input sent before the manager knew that the process had exited
                return
            case _:
                await self._handle_container_call(end, call)

    async def _handle_node_call(self, end: NodeEnd, call: ToNode) -> None:
        match call:
            case FindPaths(paths=paths, volumes=patterns):
                await end.send(await _find(self._engine, paths, patterns))
            case ReadArchivedLogs():
                async for lines in self._engine.log_archive.read(call.service_ids, call.options):
                    await end.send(ArchivedLines(lines=lines))
                await end.send(Done())
            case ReadUsage():
                if self._read_usage is None:
                    raise Unimplemented("this node does not record its usage")
                await end.send(await self._read_usage(call))
            case ReadRouteLog():
                if self._read_route_log is None:
                    raise Unimplemented("this node has no gateway")
                await end.send(await self._read_route_log(call))
            case ReachManager():
                if self._reach_manager is None:
                    raise Unimplemented("this node does not check the addresses of managers")
                await self._reach_manager(call)
                await end.send(Done())
            case ReadBlob(digest=digest, offset=offset, manifest_of=name):
                await self._send_blob(end, digest or self._engine.images.manifest_of(name), offset)

    async def _send_blob(self, end: NodeEnd, digest: str, offset: int) -> None:
        await self._engine.images.restore_blob(digest)
        path = self._engine.images.blob(digest)
        if path is None:
            raise NotFound(f"this node does not have the blob {digest}")
        with path.open("rb") as file:
            file.seek(offset)
            while data := await STREAM_THREADS.run(file.read, _BLOB_CHUNK_BYTES):
                await end.send(BlobChunk(data=data))
        await end.send(Done())

    async def _handle_container_call(self, end: NodeEnd, call: ContainerCall) -> None:
        found = self._container(call.task_id)
        match call:
            case InspectContainer():
                await end.send(ContainerFound(container=_without_files(found.container)))
            case ReadLogs():
                await _send_logs(end, found, call)
                await end.send(Done())
            case ResizeContainer():
                await found.resize(call.height, call.width)
                await end.send(Done())
            case SampleUsage():
                await end.send(UsageSampled(stats=await found.stats()))
            case ListProcesses():
                await end.send(ProcessesListed(table=await found.top(call.ps_arguments)))
            case SendSignal():
                await found.kill(call.signal)
                await end.send(Done())
            case AwaitExit():
                await end.send(Exited(status=await found.wait()))
            case CreateExec():
                record = await found.exec_create(call.config)
                await end.send(ExecFound(record=record, container=_without_files(found.container)))
            case AttachContainer():
                raise AssertionError("requests that open streams are handled elsewhere")

    async def _handle_exec_call(self, end: NodeEnd, call: ExecCall) -> None:
        found = self._exec(call.exec_id)
        if isinstance(call, ResizeExec):
            await found.resize(call.height, call.width)
            await end.send(Done())
        else:
            await end.send(ExecFound(record=found.record, container=_without_files(found.container)))

    def _container(self, task_id: str) -> LocalContainer:
        for container in self._engine.list():
            if self._is_ours(container) and container.config.labels[TASK_ID_LABEL] == task_id:
                return LocalContainer(self._engine, container.id)
        raise NotFound(f"No such container: task {task_id} has none on this node")

    def _exec(self, exec_id: str) -> LocalExec:
        found = LocalExec(self._engine, exec_id)
        if not self._is_ours(found.container):
            raise NotFound(f"No such exec instance: {exec_id}")
        return found

    def _is_ours(self, container: Container) -> bool:
        labels = container.config.labels
        return labels.get(NODE_ID_LABEL) == self._node_id and TASK_ID_LABEL in labels


def _without_files(container: Container) -> Container:
    """Return a container without the contents of its files, which may be secrets."""
    return replace(container, config=replace(container.config, files=()))


async def _handle_file_call(end: NodeEnd, inbox: _Inbox, found: LocalContainer, call: FileCall) -> None:
    async def received() -> AsyncIterator[bytes]:
        while isinstance(frame := await _next_frame(inbox), Input):
            yield frame.data
            await end.send(InputTaken())

    match call:
        case DescribePath():
            await end.send(PathDescribed(stat=await found.stat_path(call.path)))
        case ListChanges():
            await end.send(ChangesListed(changes=await found.diff()))
        case ReadArchive():
            async for data in found.read_archive(call.path):
                await end.send(BlobChunk(data=data))
            await end.send(Done())
        case WriteArchive():
            await end.send(StreamOpened())
            await found.write_archive(call.path, received(), call.keeps_kinds, call.gives_to_user)
            await end.send(Done())


async def _send_logs(end: NodeEnd, found: LocalContainer, call: ReadLogs) -> None:
    async with aclosing(found.log_batches(call.options)) as batches:
        async for lines in batches:
            if call.takes_batches:
                await end.send(LogBatchReply(lines=tuple(lines)))
                continue
            for line in lines:
                await end.send(LogLineReply(line=line))


async def _find(engine: Engine, paths: Iterable[str], patterns: tuple[str, ...]) -> PathsFound:
    volumes = (await engine.volumes.survey())[0] if patterns else ()
    matching = tuple(each for each in volumes if any(fnmatchcase(each.name, pattern) for pattern in patterns))
    return replace(await asyncio.to_thread(_existing, engine, paths), volumes=matching)


def _existing(engine: Engine, paths: Iterable[str]) -> PathsFound:
    found = tuple(path for path in paths if os.path.lexists(engine.source_on_host(path)))
    return PathsFound(paths=found, devices=engine.device_names())


async def _read(end: NodeEnd, inbox: _Inbox) -> NoReturn:
    """Keep reading, to notice the end at once. The manager limits how much it sends without acknowledgement."""
    while True:
        frame: ToNode | ShoalError
        try:
            frame = await end.receive()
        except LinkClosed:
            raise
        except ShoalError as error:
            frame = error
        try:
            inbox.put_nowait(frame)
        except asyncio.QueueFull:
            raise InvalidArgument("the manager sent more input than it was allowed to") from None


async def _next_frame(inbox: _Inbox) -> ToNode:
    frame = await inbox.get()
    if isinstance(frame, ShoalError):
        raise frame
    return frame


async def _beat(end: NodeEnd) -> NoReturn:
    while True:
        await asyncio.sleep(BEAT_SECONDS)
        await end.send(KeepAlive())


async def _carry(end: NodeEnd, inbox: _Inbox, stream: ContainerStream) -> None:
    """Relay output and input until the output ends."""

    async def carry_output() -> None:
        while (piece := await stream.read()) is not None:
            await end.send(OutputChunk(stream=piece.stream, data=piece.data))

    async def carry_input() -> None:
        while True:
            frame = await inbox.get()
            match frame:
                case Input():
                    await stream.write(frame.data)
                    await end.send(InputTaken())
                case InputEnded():
                    await stream.close_input()
                case ShoalError():
                    raise frame
                case _:
                    raise InvalidArgument("only input can be sent to the stream of a process")

    output: asyncio.Task[None] | None = None
    typed: asyncio.Task[None] | None = None
    try:
        await end.send(StreamOpened())
        output = asyncio.create_task(carry_output(), name="stream output")
        typed = asyncio.create_task(carry_input(), name="stream typed")
        done, _ = await asyncio.wait({output, typed}, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        try:
            await cancel_and_wait(output, typed)
        finally:
            # even if cancelled here, since an unread stream would block the process forever
            await stream.close()
