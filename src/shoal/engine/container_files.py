"""The files of containers, running or stopped: copies, exports, differences and commits."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import BinaryIO

from shoal.engine.changes import ContainerChanges
from shoal.engine.events import NodeEvents
from shoal.engine.files import copying
from shoal.engine.files.changes import changes_of
from shoal.engine.files.copying import FileMissing
from shoal.engine.files.differences import differing_file
from shoal.engine.images.images import LocalImages
from shoal.engine.images.receiving import receive
from shoal.engine.live import ContainerEntry, LiveContainers
from shoal.engine.runs import ContainerRuns
from shoal.engine.runtime.preparation import (
    layer_directories,
    mount_root,
)
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.rootfs import ContainerLayout, rewrite_resolv_conf
from shoal.engine.runtime.root.running import hold_root, open_bare_root
from shoal.engine.runtime.stopped_root import fill_volumes, mount_stopped
from shoal.engine.volumes.image_files import FilledVolume, ImageTree
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.engine.work import ContainerWork
from shoal.errors import Conflict, NotFound
from shoal.lib.descriptors import Descriptor
from shoal.lib.disk.trees import size_of_tree
from shoal.lib.supervise import shielded
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.containers.container import (
    CommitRequest,
    Container,
    ContainerSize,
    FileChange,
    ImageRecord,
    PathStat,
    RunStatus,
)
from shoal.model.containers.spec import Mount

_PIPE_BYTES = 64 * 1024
# how long the news of an exit may take
_EXIT_NOTICE_SECONDS = 5.0


class ContainerFiles:
    """A stopped container's root is mounted for the time of an operation, and the container can't start meanwhile."""

    def __init__(
        self,
        live: LiveContainers,
        layout: ContainerLayout,
        work: ContainerWork,
        events: NodeEvents,
        volumes: NodeVolumes,
        images: LocalImages,
        runs: ContainerRuns,
        changes: ContainerChanges,
    ) -> None:
        self._live = live
        self._layout = layout
        self._work = work
        self._events = events
        self._volumes = volumes
        self._images = images
        self._runs = runs
        self._changes = changes

    async def renew_name_servers(self) -> int:
        """Update resolv.conf in running containers after the host's has changed; return how many were written."""
        count = 0
        for live in list(self._live.by_id.values()):
            async with live.lock:
                container = live.container
                if container.state.status == RunStatus.RUNNING:
                    count += await asyncio.to_thread(rewrite_resolv_conf, self._layout, container.id, container.config)
        return count

    async def size(self, container: str) -> ContainerSize:
        """Return the disk space of a container. Reads everything it has written."""
        found = self._live.find(container).container
        try:
            image_bytes = self._images.of_container(found.image_id).size_bytes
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
            volumes = await self._volumes.mounts.acquire(container, with_plugins=False)
            return await in_own_thread(fill_volumes, self._layout, self._images, volumes, container)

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
            self._events.emit(live.container, "archive-path", path=path)
            async for data in pieces:
                yield data

    async def export(self, container: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a container's root filesystem, without volumes and bind mounts."""
        live = self._live.find(container)
        self._events.emit(live.container, "export")
        async with (
            self._bare_root_of(live) as root,
            aclosing(_packed(lambda output: copying.pack_tree(root, output))) as pieces,
        ):
            async for data in pieces:
                yield data

    async def diff(self, container: str) -> tuple[FileChange, ...]:
        """Return the changes to the image's files, by path."""
        found = self._live.find(container).container
        layers = tuple(
            self._layout.layer_root / name
            for name in (*layer_directories(self._images, found.image_id), rootfs.MOUNTPOINTS)
        )
        return await in_own_thread(changes_of, self._layout.directory(found.id) / "upper", layers)

    async def differing_file(self, old: Container, new: Container, directory: str) -> str:
        """Return a path below a directory that the images of two containers don't have alike; empty if none."""
        return await in_own_thread(differing_file, self._layers_of(old), self._layers_of(new), directory)

    def _layers_of(self, container: Container) -> tuple[Path, ...]:
        return tuple(self._layout.layer_root / name for name in layer_directories(self._images, container.image_id))

    async def claim_volume(self, mount: Mount, owner: str, containers: Sequence[Container]) -> tuple[str, ...]:
        """Let a volume follow an owner's images if one of these has filled it, and return all of its owners."""

        def claim(data: Path) -> tuple[str, ...]:
            volume = FilledVolume(data, self._volumes.pool)
            for container in containers:
                if owner not in volume.ledger.owners:
                    # an earlier image may be gone
                    with contextlib.suppress(NotFound):
                        volume.claim(owner, ImageTree(container.image_id, self._layers_of(container), mount.target))
            return volume.ledger.owners

        async with self._volumes.exclusively(mount.source) as data:
            return await uninterrupted(in_own_thread(claim, data))

    async def follow_image(self, mount: Mount, container: Container) -> str:
        """Give a claimed volume a container's files; return one that stays hidden."""

        def follow(data: Path) -> str:
            volume = FilledVolume(data, self._volumes.pool)
            if volume.is_up_to_date(container.image_id):
                return ""
            tree = ImageTree(container.image_id, self._layers_of(container), mount.target)
            return volume.follow(tree)

        async with self._volumes.exclusively(mount.source) as data:
            return await uninterrupted(in_own_thread(follow, data))

    async def commit(self, container: str, request: CommitRequest) -> ImageRecord:
        """Create an image from a container. Raises InvalidArgument."""
        live = self._live.find(container)
        upper = self._layout.directory(live.container.id) / "upper"

        def write_layer(path: Path) -> None:
            upper.mkdir(exist_ok=True, mode=0o755)
            with path.open("wb") as output:
                copying.pack_tree(upper, output, is_layer=True)

        pauses = request.pauses and live.container.state.status == RunStatus.RUNNING and not live.container.state.paused
        if pauses:
            await self._changes.pause(live.container.id)
        try:
            image = await self._images.commit(live.container, request, write_layer)
        finally:
            if pauses:
                with contextlib.suppress(Conflict, NotFound):
                    await self._changes.unpause(live.container.id)
        self._events.emit(live.container, "commit", imageID=image.id, imageRef=request.reference)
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
        with self._images.content.scratch() as directory:
            # received completely first: a client that disconnects half-way changes nothing
            await receive(archive, directory / "archive")
            async with self._root_of(live) as root:
                user = live.container.config.user if gives_to_user else ""
                unpacking = in_own_thread(copying.put, root, path, directory / "archive", keeps_kinds, user)
                # once the block is left, the path of the root can lead to any directory of the host
                await uninterrupted(self._work.to_the_end(unpacking))
        self._events.emit(live.container, "extract-to-dir", path=path)

    @asynccontextmanager
    async def _bare_root_of(self, live: ContainerEntry) -> AsyncIterator[Path]:
        """Provide a container's root filesystem alone, without the mounts inside it."""
        if live.container.state.status == RunStatus.RUNNING:
            descriptor = await asyncio.to_thread(open_bare_root, live.container.id, live.container.state.pid)
            try:
                yield Path(f"/proc/self/fd/{descriptor}")
            finally:
                await asyncio.to_thread(os.close, descriptor)
            return
        mount = functools.partial(mount_root, self._layout, self._images)
        async with self._mounted(live, lambda container: asyncio.to_thread(mount, container)) as root:
            yield root

    @asynccontextmanager
    async def _root_of(self, live: ContainerEntry) -> AsyncIterator[Path]:
        """Provide a container's root as its processes see it, or would see it."""

        async def mount(container: Container) -> Path:
            volumes = await self._volumes.mounts.acquire(container)
            return await in_own_thread(mount_stopped, self._layout, self._images, volumes, container)

        async with self._mounted(live, mount) as root:
            try:
                yield root
            except FileMissing as error:
                raise FileMissing(error.path, f"container {live.container.id}") from None

    @asynccontextmanager
    async def _mounted(
        self, live: ContainerEntry, mount: Callable[[Container], Awaitable[Path]]
    ) -> AsyncIterator[Path]:
        """Provide the root of a running container, or mount that of a stopped one, which can't start meanwhile."""
        if live.container.state.status == RunStatus.RUNNING:
            held = contextlib.ExitStack()
            try:
                if (root := hold_root(live.container.state.pid, held)) is not None:
                    yield root
                    return
            finally:
                # the last holder unmounts, which may write to the disk
                await asyncio.to_thread(held.close)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_EXIT_NOTICE_SECONDS):
                    await live.ended.wait()
        async with live.lock:
            container = live.container
            if container.state.status == RunStatus.RUNNING:
                yield Path(f"/proc/{container.state.pid}/root")
                return
            if live.release is not None:
                await shielded(live.release)
            try:
                yield await mount(container)
            finally:
                await shielded(self._runs.release(container.id, has_run=False))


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
