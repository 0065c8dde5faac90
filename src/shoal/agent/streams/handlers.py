"""The table of the calls that a node serves, and the handlers of those about containers and images."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, get_args

from shoal.agent.streams.stream import Stream
from shoal.core.services.data_sources import is_shared_filesystem
from shoal.engine.protocol import Engine
from shoal.errors import NotFound
from shoal.lib.mounts import filesystem_of, read_mountinfo
from shoal.lib.threads import STREAM_THREADS
from shoal.model import relay
from shoal.model.base import Done, replace
from shoal.model.containers.container import Container
from shoal.model.relay import ToNode
from shoal.model.routes import ReadRouteLog, RouteLogRead
from shoal.model.status.paths import PathsRead, ReadPaths
from shoal.model.status.usage import ReadUsage, UsageRead
from shoal.model.top import ReadTop, TopRead
from shoal.model.volumes.calls import DataCall
from shoal.rpc.relay import NodeEnd

_BLOB_CHUNK_BYTES = 1 << 19

# sends all responses to a call
Handler = Callable[[Stream, Any], Awaitable[None]]
# serves a call about data, given the stream and a function that returns its next frame
HandleData = Callable[[NodeEnd, Callable[[], Awaitable[ToNode]], DataCall], Awaitable[None]]


def handler_table(
    handle_data: HandleData | None = None,
    read_usage: Callable[[ReadUsage], Awaitable[UsageRead]] | None = None,
    reach_manager: Callable[[relay.ReachManager], Awaitable[None]] | None = None,
    read_route_log: Callable[[ReadRouteLog], Awaitable[RouteLogRead]] | None = None,
    read_paths: Callable[[ReadPaths], Awaitable[PathsRead]] | None = None,
    read_top: Callable[[ReadTop], Awaitable[TopRead]] | None = None,
) -> dict[type, Handler]:
    """Return the handler of each call. The arguments are the parts of the node beside its engine, if it has them."""
    table: dict[type, Handler] = {
        relay.InspectContainer: _responding(_inspect_container),
        relay.ReadLogs: _responding(_read_logs),
        relay.ReadArchivedLogs: _responding(_read_archived_logs),
        relay.AttachContainer: _responding(_attach_container),
        relay.ConnectPort: _responding(_connect_port),
        relay.ResizeContainer: _responding(_resize_container),
        relay.SampleUsage: _responding(_sample_usage),
        relay.ListProcesses: _responding(_list_processes),
        relay.SendSignal: _responding(_send_signal),
        relay.AwaitExit: _responding(_await_exit),
        relay.CreateExec: _responding(_create_exec),
        relay.InspectExec: _responding(_inspect_exec),
        relay.StartExec: _responding(_start_exec),
        relay.ResizeExec: _responding(_resize_exec),
        relay.DescribePath: _responding(_describe_path),
        relay.ListChanges: _responding(_list_changes),
        relay.ReadArchive: _responding(_read_archive),
        relay.WriteArchive: _responding(_write_archive),
        relay.FindPaths: _responding(_find_paths),
        relay.ReadBlob: _responding(_read_blob),
    }
    if read_usage is not None:
        table[ReadUsage] = _responding(lambda _, call: read_usage(call))
    if read_route_log is not None:
        table[ReadRouteLog] = _responding(lambda _, call: read_route_log(call))
    if read_paths is not None:
        table[ReadPaths] = _responding(lambda _, call: read_paths(call))
    if read_top is not None:
        table[ReadTop] = _responding(lambda _, call: read_top(call))
    if reach_manager is not None:
        table[relay.ReachManager] = _responding(lambda _, call: reach_manager(call))
    if handle_data is not None:
        # their handlers are imported on first use, so that a node without volumes doesn't pay for them
        for kind in get_args(DataCall):
            table[kind] = lambda stream, call: handle_data(stream.end, stream.receive, call)
    return table


def _responding(function: Callable[[Stream, Any], Awaitable[relay.Response | None]]) -> Handler:
    """Return a handler that sends a function's result, or `Done` if it has none."""

    async def handle(stream: Stream, call: object) -> None:
        response = await function(stream, call)
        await stream.end.send(Done() if response is None else response)

    return handle


async def _inspect_container(stream: Stream, call: relay.InspectContainer) -> relay.ContainerFound:
    found = stream.container(call.task_id)
    size = await found.size() if call.with_size else None
    return relay.ContainerFound(container=_without_files(found.container), exec_ids=found.exec_ids, size=size)


async def _read_logs(stream: Stream, call: relay.ReadLogs) -> None:
    async with aclosing(stream.container(call.task_id).log_batches(call.options)) as batches:
        async for lines in batches:
            await stream.end.send(relay.LogBatchReply(lines=tuple(lines)))


async def _read_archived_logs(stream: Stream, call: relay.ReadArchivedLogs) -> None:
    async for lines in stream.engine.log_archive.read(call.service_ids, call.options, call.stack):
        await stream.end.send(relay.ArchivedLines(lines=lines))


async def _attach_container(stream: Stream, call: relay.AttachContainer) -> None:
    await stream.carry(await stream.container(call.task_id).attach(call.options))


async def _connect_port(stream: Stream, call: relay.ConnectPort) -> None:
    await stream.carry(await stream.container(call.task_id).connect_port(call.port))


async def _resize_container(stream: Stream, call: relay.ResizeContainer) -> None:
    await stream.container(call.task_id).resize(call.height, call.width)


async def _sample_usage(stream: Stream, call: relay.SampleUsage) -> relay.UsageSampled:
    return relay.UsageSampled(stats=await stream.container(call.task_id).stats())


async def _list_processes(stream: Stream, call: relay.ListProcesses) -> relay.ProcessesListed:
    return relay.ProcessesListed(table=await stream.container(call.task_id).top(call.ps_arguments))


async def _send_signal(stream: Stream, call: relay.SendSignal) -> None:
    await stream.container(call.task_id).kill(call.signal)


async def _await_exit(stream: Stream, call: relay.AwaitExit) -> relay.Exited:
    return relay.Exited(status=await stream.container(call.task_id).wait())


async def _create_exec(stream: Stream, call: relay.CreateExec) -> relay.ExecFound:
    found = stream.container(call.task_id)
    record = await found.exec_create(call.config)
    return relay.ExecFound(record=record, container=_without_files(found.container))


async def _inspect_exec(stream: Stream, call: relay.InspectExec) -> relay.ExecFound:
    found = stream.command(call.exec_id)
    return relay.ExecFound(record=found.record, container=_without_files(found.container))


async def _start_exec(stream: Stream, call: relay.StartExec) -> None:
    opened = await stream.command(call.exec_id).start(call.detach, call.console_size)
    if opened is not None:
        await stream.carry(opened)


async def _resize_exec(stream: Stream, call: relay.ResizeExec) -> None:
    await stream.command(call.exec_id).resize(call.height, call.width)


async def _describe_path(stream: Stream, call: relay.DescribePath) -> relay.PathDescribed:
    return relay.PathDescribed(stat=await stream.container(call.task_id).stat_path(call.path))


async def _list_changes(stream: Stream, call: relay.ListChanges) -> relay.ChangesListed:
    return relay.ChangesListed(changes=await stream.container(call.task_id).diff())


async def _read_archive(stream: Stream, call: relay.ReadArchive) -> None:
    async for data in stream.container(call.task_id).read_archive(call.path):
        await stream.end.send(relay.BlobChunk(data=data))


async def _write_archive(stream: Stream, call: relay.WriteArchive) -> None:
    async def received() -> AsyncIterator[bytes]:
        while isinstance(frame := await stream.receive(), relay.Input):
            yield frame.data
            await stream.end.send(relay.InputTaken())

    found = stream.container(call.task_id)
    await stream.end.send(relay.StreamOpened())
    await found.write_archive(call.path, received(), call.keeps_kinds, call.gives_to_user)


async def _find_paths(stream: Stream, call: relay.FindPaths) -> relay.PathsFound:
    volumes = (await stream.engine.volumes.survey())[0] if call.volumes else ()
    matching = tuple(each for each in volumes if any(fnmatchcase(each.name, pattern) for pattern in call.volumes))
    return replace(await asyncio.to_thread(_existing, stream.engine, call.paths), volumes=matching)


async def _read_blob(stream: Stream, call: relay.ReadBlob) -> None:
    images = stream.engine.images
    digest = call.digest or images.manifest_of(call.manifest_of)
    await images.restore_blob(digest)
    path = images.blob(digest)
    if path is None:
        raise NotFound(f"this node does not have the blob {digest}")
    with path.open("rb") as file:
        file.seek(call.offset)
        while data := await STREAM_THREADS.run(file.read, _BLOB_CHUNK_BYTES):
            await stream.end.send(relay.BlobChunk(data=data))


def _without_files(container: Container) -> Container:
    """Return a container without the contents of its files, which may be secrets."""
    return replace(container, config=replace(container.config, files=()))


def _existing(engine: Engine, paths: Sequence[str]) -> relay.PathsFound:
    on_host = {path: engine.source_on_host(path) for path in paths}
    found = tuple(path for path in paths if os.path.lexists(on_host[path]))
    mountinfo = read_mountinfo()
    filesystems = {path: filesystem_of(Path(os.path.realpath(on_host[path])), mountinfo) for path in found}
    on_own_disk = tuple(path for path in found if not is_shared_filesystem(filesystems[path]))
    empty = tuple(path for path in on_own_disk if _is_empty_directory(on_host[path]))
    return relay.PathsFound(paths=found, devices=engine.device_names(), on_own_disk=on_own_disk, empty=empty)


def _is_empty_directory(path: str) -> bool:
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is None
    except OSError:
        return False
