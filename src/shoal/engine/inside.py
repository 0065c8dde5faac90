"""Operations inside containers that don't change their state: files, logs, attach, statistics, processes, execs.

A mixin of `RuncEngine`. Exec instances themselves are kept by `execs`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

from shoal.engine.events import NodeEvents
from shoal.engine.execs import Execs, check_runs
from shoal.engine.files import copying
from shoal.engine.files.changes import changes_of
from shoal.engine.images.images import LocalImages, receive
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.live import ContainerEntry, LiveContainers, wait_for
from shoal.engine.logs.reader import read_log_batches
from shoal.engine.process_table import pids_of, run_ps
from shoal.engine.protocol import ContainerStream
from shoal.engine.runtime import rootfs
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.preparation import layer_directories, mount_root
from shoal.engine.runtime.rootfs import ContainerLayout, rewrite_resolv_conf
from shoal.engine.runtime.running_root import open_bare_root
from shoal.engine.runtime.stopped_root import fill_volumes, mount_stopped
from shoal.engine.streams.attach_stream import attach
from shoal.engine.streams.descriptors import Descriptor
from shoal.engine.usage import read_usage
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.lib.clock import Clock
from shoal.lib.threads import in_own_thread
from shoal.lib.trees import size_of_tree
from shoal.model.base import replace
from shoal.model.container import (
    CommitRequest,
    Container,
    ContainerSize,
    FileChange,
    ImageRecord,
    LogLine,
    LogOptions,
    PathStat,
    WaitCondition,
)
from shoal.model.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, ProcessTable

T = TypeVar("T")
_PIPE_BYTES = 64 * 1024


class InsideContainers:
    """The attributes below are set by `RuncEngine`."""

    host: Host
    _live: LiveContainers
    _layout: ContainerLayout
    _keeper: KeeperClient
    _clock: Clock
    _execs: Execs

    events: NodeEvents
    local_images: LocalImages
    volumes: NodeVolumes

    async def pause(self, container: str) -> None:
        """Freeze a container's processes."""
        raise NotImplementedError

    async def unpause(self, container: str) -> None:
        """Resume a container's processes."""
        raise NotImplementedError

    async def _to_the_end(self, work: Coroutine[Any, Any, T]) -> T:
        raise NotImplementedError

    async def _release(self, container_id: str, has_run: bool) -> None:
        raise NotImplementedError

    # files

    async def renew_name_servers(self) -> int:
        """Update resolv.conf in running containers after the host's has changed; return how many were written."""
        count = 0
        for live in list(self._live.by_id.values()):
            async with live.lock:
                container = live.container
                if container.state.status == "running":
                    count += await asyncio.to_thread(rewrite_resolv_conf, self._layout, container.id, container.config)
        return count

    async def size(self, container: str) -> ContainerSize:
        """Return the disk space of a container. Reads everything it has written."""
        found = self._live.find(container).container
        try:
            image_bytes = self.local_images.of_container(found.image_id).size_bytes
        except NotFound:
            image_bytes = 0
        written_bytes = await in_own_thread(size_of_tree, self._layout.directory(found.id) / "upper")
        log_bytes = await asyncio.to_thread(_size_of_log, Path(found.log_path)) if found.log_path else 0
        return ContainerSize(written_bytes=written_bytes, root_bytes=image_bytes + written_bytes, log_bytes=log_bytes)

    async def fill_volumes(self, container: str) -> None:
        """Fill the empty volumes of a new container from its image. Raises ShoalError."""
        live = self._live.find(container)

        async def mount(container: Container) -> Path:
            # a plugin may have to attach a disk, so its volumes are filled at the first start
            volumes = await self.volumes.mounts.acquire(container, with_plugins=False)
            return await in_own_thread(fill_volumes, self._layout, self.local_images, volumes, container)

        async with self._mounted(live, mount):
            pass

    async def stat_path(self, container: str, path: str) -> PathStat:
        """Describe a path in a container. Raises NotFound."""
        async with self._root_of(self._live.find(container)) as root:
            return await asyncio.to_thread(copying.stat_path, root, path)

    async def read_archive(self, container: str, path: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a path in a container. Raises the same errors as `stat_path`."""
        live = self._live.find(container)
        async with (
            self._root_of(live) as root,
            aclosing(_packed(lambda output: copying.pack(root, path, output))) as pieces,
        ):
            self.events.tell(live.container, "archive-path", path=path)
            async for data in pieces:
                yield data

    async def export(self, container: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a container's root filesystem, without volumes and bind mounts."""
        live = self._live.find(container)
        self.events.tell(live.container, "export")
        async with (
            self._bare_root_of(live) as root,
            aclosing(_packed(lambda output: copying.pack_tree(root, output))) as pieces,
        ):
            async for data in pieces:
                yield data

    async def changes(self, container: str) -> tuple[FileChange, ...]:
        """Return the changes to the image's files, by path."""
        found = self._live.find(container).container
        layers = tuple(
            self._layout.layer_root / name
            for name in (*layer_directories(self.local_images, found.image_id), rootfs.MOUNTPOINTS)
        )
        return await in_own_thread(changes_of, self._layout.directory(found.id) / "upper", layers)

    async def commit(self, container: str, request: CommitRequest) -> ImageRecord:
        """Create an image from a container. Raises InvalidArgument."""
        live = self._live.find(container)
        upper = self._layout.directory(live.container.id) / "upper"

        def write_layer(path: Path) -> None:
            upper.mkdir(exist_ok=True, mode=0o755)
            with path.open("wb") as output:
                copying.pack_tree(upper, output, is_layer=True)

        pauses = request.pauses and live.container.state.status == "running" and not live.container.state.paused
        if pauses:
            await self.pause(live.container.id)
        try:
            image = await self.local_images.commit(live.container, request, write_layer)
        finally:
            if pauses:
                with contextlib.suppress(Conflict, NotFound):
                    await self.unpause(live.container.id)
        self.events.tell(live.container, "commit", imageID=image.id, imageRef=request.reference)
        return image

    async def write_archive(
        self,
        container: str,
        path: str,
        archive: AsyncIterator[bytes],
        keeps_kinds: bool,
        gives_to_user: bool = False,
    ) -> None:
        """Unpack a tar, plain or compressed, into a directory of a container. Raises as `stat_path`; Forbidden."""
        live = self._live.find(container)
        with self.local_images.content.scratch() as directory:
            # received completely first: a client that disconnects half-way changes nothing
            await receive(archive, directory / "archive")
            async with self._root_of(live) as root:
                user = live.container.config.user if gives_to_user else ""
                await self._to_the_end(in_own_thread(copying.put, root, path, directory / "archive", keeps_kinds, user))
        self.events.tell(live.container, "extract-to-dir", path=path)

    @asynccontextmanager
    async def _bare_root_of(self, live: ContainerEntry) -> AsyncIterator[Path]:
        """Provide a container's root filesystem alone, without the mounts inside it."""
        if live.container.state.status == "running":
            descriptor = await asyncio.to_thread(open_bare_root, live.container.id, live.container.state.pid)
            try:
                yield Path(f"/proc/self/fd/{descriptor}")
            finally:
                await asyncio.to_thread(os.close, descriptor)
            return
        mount = functools.partial(mount_root, self._layout, self.local_images)
        async with self._mounted(live, lambda container: asyncio.to_thread(mount, container)) as root:
            yield root

    @asynccontextmanager
    async def _root_of(self, live: ContainerEntry) -> AsyncIterator[Path]:
        """Provide a container's root as its processes see it, or would see it."""

        async def mount(container: Container) -> Path:
            volumes = await self.volumes.mounts.acquire(container)
            return await in_own_thread(mount_stopped, self._layout, self.local_images, volumes, container)

        async with self._mounted(live, mount) as root:
            try:
                yield root
            except NotFound as error:
                raise NotFound(error.message.replace("the container", f"container {live.container.id}")) from None

    @asynccontextmanager
    async def _mounted(
        self, live: ContainerEntry, mount: Callable[[Container], Awaitable[Path]]
    ) -> AsyncIterator[Path]:
        """Provide the root of a running container, or mount that of a stopped one, which can't start meanwhile."""
        if live.container.state.status == "running":
            yield Path(f"/proc/{live.container.state.pid}/root")
            return
        async with live.lock:
            container = live.container
            if container.state.status == "running":
                yield Path(f"/proc/{container.state.pid}/root")
                return
            if live.release is not None:
                await asyncio.shield(live.release)
            try:
                yield await mount(container)
            finally:
                await asyncio.shield(self._release(container.id, has_run=False))

    async def logs(self, container: str, options: LogOptions) -> AsyncIterator[LogLine]:
        """Yield log lines, oldest first; with `follow`, until the container exits."""
        async with aclosing(self.log_batches(container, options)) as batches:
            async for lines in batches:
                for line in lines:
                    yield line

    async def log_batches(self, container: str, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Like `logs`, but yield together the lines that are available together."""
        live = self._live.find(container)
        if not live.container.log_path:
            raise NotFound("configured logging driver does not support reading")
        batches = read_log_batches(
            Path(live.container.log_path), options, lambda: live.container.state.status != "running", self._clock.now_ns
        )
        async with aclosing(batches):
            async for lines in batches:
                yield lines

    async def attach(self, container: str, options: AttachOptions) -> ContainerStream:
        """Attach to a container; the stream ends when it exits.

        For a stopped container the stream ends at once, unless it is a plain one: then it begins with the next start.
        """
        live = self._live.find(container)
        live.is_awaited |= live.container.state.status != "running"
        self.events.tell(live.container, "attach")
        await_exit = functools.partial(wait_for, live, WaitCondition.ENDED)
        return await attach(self._layout, self._keeper, live.container, options, await_exit)

    async def resize(self, container: str, height: int, width: int) -> None:
        """Resize a container's terminal. Raises Conflict if it isn't running."""
        found = self._live.find(container).container
        check_runs(replace(found, state=replace(found.state, paused=False)))
        answer = await self._keeper.request("resize", id=found.id, height=height, width=width)
        if "error" in answer:
            raise InvalidArgument(f"invalid terminal size {height}x{width}: {answer['error']}")
        self.events.tell(found, "resize", height=str(height), width=str(width))

    async def stats(self, container: str) -> ContainerStats:
        """Return current resource usage; `at_ns` is 0 if the container isn't running."""
        found = self._live.find(container).container
        if found.state.status != "running":
            return ContainerStats()
        cgroup, now_ns = self._layout.cgroup(found.id), self._clock.now_ns()
        return await asyncio.to_thread(read_usage, self.host, cgroup, found.state.pid, now_ns)

    async def top(self, container: str, ps_arguments: str = "-ef") -> ProcessTable:
        """Return a container's processes as `ps` shows them. Raises Conflict (not running) or ShoalError (no `ps`)."""
        found = self._live.find(container).container
        if found.state.status != "running":
            raise Conflict(f"container {found.id} is not running")
        self.events.tell(found, "top")
        pids = await asyncio.to_thread(pids_of, self.host, self._layout.cgroup(found.id))
        return await asyncio.to_thread(run_ps, ps_arguments, pids)

    async def exec_create(self, container: str, config: ExecConfig) -> ExecRecord:
        """Create an exec instance. Raises Conflict if the container isn't running or is paused, or InvalidArgument."""
        live = self._live.find(container)
        if live.container.state.status == "created":
            async with live.lock:
                pass  # it may be starting
        found = live.container
        made = await self._execs.create(found, config)
        self.events.tell(found, f"exec_create: {' '.join(config.arguments)}", execID=made.id)
        return made

    def exec_ids(self, container: str) -> tuple[str, ...]:
        """Return the ids of a container's exec instances that have not exited."""
        return self._execs.unfinished(self._live.find(container).container.id)

    async def exec_start(
        self, exec_id: str, detach: bool = False, console_size: tuple[int, int] | None = None
    ) -> ContainerStream | None:
        """Start a command; returns None with `detach`.

        Raises NotFound, Conflict, InvalidArgument with runc's reason.
        """
        record = self._execs.get(exec_id)
        live = self._live.find(record.container_id)
        if not record.running and record.exit_code is None:
            self.events.tell(live.container, f"exec_start: {' '.join(record.config.arguments)}", execID=exec_id)
        return await self._to_the_end(self._execs.start(live.container, exec_id, detach, console_size))

    def _take_exec_end(self, exec_id: str, code: int) -> None:
        """Handle the exit of a command, as reported by the keeper."""
        self._execs.on_exit(exec_id, code)
        with contextlib.suppress(NotFound):
            live = self._live.find(self._execs.get(exec_id).container_id)
            self.events.tell(live.container, "exec_die", execID=exec_id, exitCode=str(code))

    async def exec_resize(self, exec_id: str, height: int, width: int) -> None:
        """Resize a command's terminal. Raises NotFound if it has none."""
        await self._execs.resize(exec_id, height, width)

    def exec_inspect(self, exec_id: str) -> ExecRecord:
        """Return an exec instance. Raises NotFound (`No such exec instance: …`)."""
        return self._execs.get(exec_id)


async def _packed(pack: Callable[[BinaryIO], None]) -> AsyncGenerator[bytes]:
    """Run `pack` in a thread and yield what it writes."""

    def write(descriptor: int) -> None:
        with contextlib.suppress(BrokenPipeError), os.fdopen(descriptor, "wb") as output:
            pack(output)

    reading, writing = os.pipe2(os.O_CLOEXEC)
    packing = asyncio.create_task(in_own_thread(write, writing))
    pipe = Descriptor(reading)
    try:
        while data := await pipe.read(_PIPE_BYTES):
            yield data
            # a pipe that is always full would never let anything else run
            await asyncio.sleep(0)
    finally:
        # closing this end makes a `pack` that is still running fail
        pipe.close()
        await asyncio.gather(packing, return_exceptions=True)
    packing.result()


def _size_of_log(path: Path) -> int:
    """Return the size of a log in bytes, with its rotated files."""
    total = 0
    for each in path.parent.glob(f"{path.name}*"):
        with contextlib.suppress(FileNotFoundError):
            total += each.stat().st_size
    return total
