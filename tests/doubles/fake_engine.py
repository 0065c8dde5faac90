"""An engine without containers, for simulations, for tests of the layers above, and for benchmarks of scale.

It fulfils `engine.protocol`. A container's process is a future that a test completes with `finish`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from shoal.core.containers.defaults import with_log_and_limits
from shoal.core.containers.health import check_of
from shoal.core.containers.volume import ANONYMOUS, KEPT, check_volume, volume_requests
from shoal.core.standalone.restart import will_restart
from shoal.engine.events import NodeEvents
from shoal.engine.live import amended_container
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.protocol import ContainerStream, ImagesUsage, PullProgress, RegistryCredentials, SwarmRegistry
from shoal.engine.signals import SIGKILL_EXIT_CODE
from shoal.engine.volumes.node_volumes import volume_warnings
from shoal.errors import Conflict, NameConflict, NotFound, Unavailable
from shoal.language.platform import Platform
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.model.base import replace
from shoal.model.containers.container import (
    Amendment,
    ArchivedLine,
    CommitRequest,
    Container,
    ContainerConfig,
    ContainerDefaults,
    ContainerSize,
    ContainerState,
    ExitStatus,
    FileChange,
    Health,
    HealthStatus,
    HistoryStep,
    ImageParts,
    ImageRecord,
    LogLine,
    LogOptions,
    PathStat,
    RemoteManifest,
    WaitCondition,
)
from shoal.model.containers.spec import Mount
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, ProcessTable
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.containers.volume import Volume, VolumeRequest, VolumeUsage
from tests.doubles.fake_streams import FakeStreams
from tests.doubles.stamp_disk import FakeStampDisk

FIRST_FAKE_PID = 100_000


class FakeImages:
    """Images that consist only of a name."""

    ended_tags = ()

    def __init__(self, names: tuple[str, ...] = ()) -> None:
        self._records = {
            name: ImageRecord(id=f"sha256:{number:064x}", tags=(name,)) for number, name in enumerate(names)
        }

    def list(self) -> tuple[ImageRecord, ...]:
        """Return all images."""
        return tuple(self._records.values())

    def get(self, reference: str) -> ImageRecord:
        """Return an image by name, with or without `:latest`, or by id."""
        for record in self._records.values():
            if reference in (*record.tags, record.id) or f"{reference}:latest" in record.tags:
                return record
        raise NotFound(f"No such image: {reference}")

    def of_container(self, image_id: str) -> ImageRecord:
        """Return an image by id."""
        return self.get(image_id)

    async def pull(
        self, reference: str, credentials: RegistryCredentials | None = None, platform: str = ""
    ) -> AsyncIterator[PullProgress]:
        """No registry is available."""
        del credentials, platform
        if reference:
            raise NotFound(f"pull access denied for {reference}, repository does not exist")
        yield PullProgress(status="")

    async def inspect_remote(
        self, reference: str, credentials: RegistryCredentials | None = None, timeout_seconds: float = 15.0
    ) -> RemoteManifest:
        """No registry is available."""
        del credentials, timeout_seconds
        raise Unavailable(f"no registry answers for {reference}")

    async def push(self, reference: str, credentials: RegistryCredentials | None = None) -> AsyncIterator[PullProgress]:
        """No registry is available."""
        del credentials
        if reference:
            raise Unavailable(f"no registry answers for {reference}")
        yield PullProgress(status="")

    async def remote_tags(self, name: str, credentials: RegistryCredentials | None = None) -> tuple[str, ...]:
        """No registry is available."""
        del credentials
        raise Unavailable(f"no registry answers for {name}")

    async def search(
        self, registry: str, words: str, limit: int, credentials: RegistryCredentials | None = None
    ) -> tuple[dict[str, Any], ...]:
        """No registry is available."""
        del words, limit, credentials
        raise Unavailable(f"cannot reach registry {registry}")

    async def check_login(self, registry: str, credentials: RegistryCredentials) -> None:
        """No registry is available."""
        del credentials
        raise Unavailable(f"registry {registry} cannot be reached")

    def history(self, reference: str) -> tuple[HistoryStep, ...]:
        """Return an empty history."""
        self.get(reference)
        return ()

    def usage(self) -> ImagesUsage:
        """Use no space."""
        return ImagesUsage()

    async def parts(self) -> ImageParts:
        """Have no files."""
        return ImageParts()

    def pulled(self) -> tuple[str, ...]:
        """No registry is available."""
        return ()

    async def prune(self, is_wanted: Callable[[ImageRecord], bool]) -> tuple[tuple[tuple[str, str], ...], int]:
        """Forget images."""
        removed: list[tuple[str, str]] = []
        for record in self.list():
            if is_wanted(record):
                removed += await self.remove(record.id)
        return tuple(removed), 0

    async def import_root(
        self,
        archive: AsyncIterator[bytes],
        reference: str,
        changes: tuple[str, ...] = (),
        message: str = "",
        platform: str = "",
    ) -> ImageRecord:
        """Read the archive and remember the name."""
        del changes, message, platform
        async for _ in archive:
            pass
        record = ImageRecord(id=f"sha256:{len(self._records):064x}", tags=(reference,))
        self._records[reference] = record
        return record

    def tagging_for_deployment(self, references: Iterable[str]) -> AbstractContextManager[None]:
        """Remember nothing."""
        return nullcontext()

    def shared(self) -> tuple[SharedImage, ...]:
        """Share no images."""
        return ()

    def blob(self, digest: str) -> Path | None:
        """Have no files."""
        del digest
        return None

    def manifest_of(self, reference: str) -> str:
        raise NotFound(f"No such image: {reference}")

    async def restore_blob(self, digest: str) -> None:
        """None was dropped."""

    async def keep(self, repository: str, digest: str) -> str | None:
        """Have no images with digests."""
        del repository, digest
        return None

    async def obtain(self, reference: str, registry: SwarmRegistry) -> str:
        """Receive no images."""
        del registry
        raise NotFound(f"no node has {reference}")

    async def load(
        self,
        archive: AsyncIterator[bytes],
        platform: Platform | None = None,
        check_name: Callable[[str], None] | None = None,
    ) -> tuple[str, ...]:
        """Read and discard the archive."""
        del platform, check_name
        async for _ in archive:
            pass
        return ()

    async def save(self, references: tuple[str, ...]) -> AsyncIterator[bytes]:
        """Yield an empty archive."""
        for reference in references:
            self.get(reference)
        yield b""

    async def tag(self, reference: str, new_reference: str) -> None:
        """Add a name to an image."""
        self._records[new_reference] = replace(self.get(reference), tags=(new_reference,))

    async def record_digest(self, reference: str, pinned: str) -> None:
        """Add a digest to an image."""
        self._records[pinned] = replace(self.get(reference), digests=(pinned,))

    async def remove(self, reference: str, force: bool = False) -> tuple[tuple[str, str], ...]:
        """Forget an image."""
        del force
        record = self.get(reference)
        for name in record.tags:
            self._records.pop(name, None)
        return (("Untagged", reference), ("Deleted", record.id))


class FakeVolumes:
    """Volumes that consist only of a record."""

    def __init__(self) -> None:
        self._records: dict[str, Volume] = {}
        self.stamps = FakeStampDisk()
        self.copies_root = Path("/nonexistent")
        self.pool = PoolPlaces(Path("/nonexistent"))
        self.move_files: Callable[[str, str], None] = lambda _former_name, _name: None

    async def create(self, request: VolumeRequest) -> Volume:
        """Add a record."""
        check_volume(request.name, request.driver_opts)
        driver = request.driver or "local"
        volume = Volume(name=request.name, driver=driver, labels=request.labels, options=request.driver_opts)
        return self._records.setdefault(request.name, volume)

    async def get(self, name: str) -> Volume:
        """Return a record."""
        if name not in self._records:
            raise NotFound(f"get {name}: no such volume")
        return self._records[name]

    async def survey(self) -> tuple[tuple[Volume, ...], list[str]]:
        """Return all records."""
        return tuple(self._records.values()), []

    def local(self) -> tuple[Volume, ...]:
        """Return all records."""
        return tuple(self._records.values())

    def known(self) -> tuple[Volume, ...]:
        """Return all records."""
        return self.local()

    def used(self) -> frozenset[str]:
        """Return nothing."""
        return frozenset()

    def warnings(self, config: ContainerConfig) -> tuple[str, ...]:
        """Warn like the real volumes."""
        return volume_warnings(config, self._records.values())

    async def has_written_files(self, name: str, container: Container, target: str) -> bool:
        """Go by what the stamps see."""
        return self.stamps.has_files(name)

    async def keep(self, name: str, labels: Mapping[str, str]) -> None:
        """Change a record."""
        volume = await self.get(name)
        others = {key: value for key, value in volume.labels.items() if key != ANONYMOUS}
        self._records[name] = replace(volume, labels={**others, **labels, KEPT: ""})

    async def take_over(self, former_name: str, name: str, labels: Mapping[str, str]) -> None:
        """Replace a record."""
        await self.create(VolumeRequest(name=name, labels=dict(labels)))
        self.move_files(former_name, name)
        del self._records[former_name]

    async def usage(self) -> tuple[VolumeUsage, ...]:
        """Return no sizes."""
        return tuple(VolumeUsage(volume=volume) for volume in self._records.values())

    async def remove(self, name: str, force: bool = False) -> None:
        """Forget a record."""
        await self.get(name)
        del self._records[name]

    async def prune(self, is_wanted: Callable[[Volume], bool]) -> tuple[tuple[str, ...], int]:
        """Remove the records for which `is_wanted` returns True."""
        gone = tuple(volume.name for volume in self._records.values() if is_wanted(volume))
        for name in gone:
            del self._records[name]
        return gone, 0


class EmptyLogArchive:
    async def read(
        self, service_ids: Sequence[str], options: LogOptions, stack: str = ""
    ) -> AsyncIterator[tuple[ArchivedLine, ...]]:
        yield ()

    def clear(self) -> None:
        return


class FakeEngine:
    """Containers that consist only of a record."""

    def __init__(self, clock: Clock, ids: Ids, images: tuple[str, ...] = ("busybox:latest",)) -> None:
        self._clock = clock
        self._ids = ids
        self.images = FakeImages(images)
        self.volumes = FakeVolumes()
        self.events = NodeEvents(clock)
        self._containers: dict[str, Container] = {}
        self._ends: dict[str, asyncio.Future[ExitStatus]] = {}
        self._logs: dict[str, list[LogLine]] = {}
        self.refuse_start = ""
        self._news = asyncio.Event()
        self.terminals = FakeStreams(clock, ids)
        # it plays all parts of an engine itself
        self.log_archive = EmptyLogArchive()
        self.changes = self.files = self.streams = self
        self.execs = SimpleNamespace(
            create=self.exec_create,
            unfinished=self.exec_ids,
            start=self.exec_start,
            resize=self.exec_resize,
            get=self.exec_inspect,
        )

    async def create(self, config: ContainerConfig) -> Container:
        """Create a record."""
        if any(other.config.name == config.name for other in self._containers.values()):
            raise NameConflict(f'Conflict. The container name "/{config.name}" is already in use')
        image = self.images.get(config.image_id or config.image)
        for request in volume_requests(config).values():
            await self.volumes.create(request)
        container = Container(
            id=self._ids.new_hex(),
            config=with_log_and_limits(config, ContainerDefaults()),
            image_id=image.id,
            created_at_ns=self._clock.now_ns(),
            state=ContainerState(status="created"),
        )
        self._containers[container.id] = container
        return container

    async def start(self, container: str) -> Container:
        """Mark a container as running."""
        record = self.get(container)
        if self.refuse_start:
            raise NotFound(self.refuse_start)
        self._ends[record.id] = asyncio.get_running_loop().create_future()
        pid = FIRST_FAKE_PID + len(self._ends)
        health = Health() if check_of(record.config.healthcheck) is not None else None
        state = ContainerState(status="running", pid=pid, started_at_ns=self._clock.now_ns(), health=health)
        record = self._containers[record.id] = replace(record, state=state)
        return record

    async def fail_start(self, container: str, reason: str) -> None:
        """Note the reason."""
        record = self.get(container)
        self._containers[record.id] = replace(record, state=replace(record.state, error=reason))

    def finish(self, container: str, code: int) -> None:
        """Let a container's process exit."""
        record = self.get(container)
        now_ns = self._clock.now_ns()
        restarting = will_restart(record, code)
        state = replace(
            record.state, status="exited", pid=0, exit_code=code, finished_at_ns=now_ns, restarting=restarting
        )
        self._containers[record.id] = replace(record, state=state)
        end = self._ends[record.id]
        if not end.done():
            end.set_result(ExitStatus(code=code, finished_at_ns=now_ns))

    def write(self, container: str, data: bytes, stream: str = "stdout") -> None:
        """Add a line of output."""
        line = LogLine(stream=stream, at_ns=self._clock.now_ns(), data=data)
        self._logs.setdefault(self.get(container).id, []).append(line)

    async def wait(self, container: str, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """Wait for the exit, whatever the condition."""
        del condition
        record = self.get(container)
        if record.state.status == "created":
            raise Conflict("the container was never started")
        return await asyncio.shield(self._ends[record.id])

    async def wait_for_health(self, container: str, wanted: frozenset[HealthStatus]) -> Health | None:
        """Wait until `set_health` sets one of `wanted`, or for the exit."""
        record = self.get(container)
        end = self._ends[record.id]
        while True:
            health = self.get(record.id).state.health
            if health is None or end.done():
                return None
            if health.status in wanted:
                return health
            news = asyncio.create_task(self._news.wait())
            waiting: set[asyncio.Future[Any]] = {news, end}
            try:
                await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            finally:
                news.cancel()

    def set_health(self, container: str, health: Health) -> None:
        """Set the health status, as if a check had run."""
        record = self.get(container)
        self._containers[record.id] = replace(record, state=replace(record.state, health=health))
        self._news.set()
        self._news = asyncio.Event()

    async def stop(self, container: str, timeout_seconds: float | None = None, signal=None, overtime=None) -> None:
        """Stop a container immediately."""
        del timeout_seconds, signal, overtime
        if self.get(container).state.status == "running":
            self.finish(container, 0)

    async def kill(self, container: str, signal: str = "SIGKILL") -> None:
        """Stop a container immediately."""
        del signal
        self.finish(container, SIGKILL_EXIT_CODE)

    async def remove(self, container: str, force: bool = False, keeps_volumes: bool = False) -> None:
        """Forget a container."""
        del keeps_volumes
        record = self.get(container)
        if record.state.status == "running":
            if not force:
                raise Conflict(f"cannot remove container {record.id}: container is running")
            self.finish(container, SIGKILL_EXIT_CODE)
        del self._containers[record.id]

    async def update(self, container: str, config: ContainerConfig) -> None:
        """Change a record."""
        await self.amend(container, Amendment(config=config))

    async def amend(self, container: str, change: Amendment, durable: bool = True) -> Container:
        """Change a record."""
        record = self._containers[self.get(container).id] = amended_container(self.get(container), change)
        return record

    def get(self, container: str) -> Container:
        """Return a container by id, prefix or name."""
        name = container.removeprefix("/")
        for record in self._containers.values():
            if record.config.name == name or record.id.startswith(container):
                return record
        raise NotFound(f"No such container: {container}")

    def list(self) -> tuple[Container, ...]:
        """Return all containers, newest first."""
        return tuple(reversed(self._containers.values()))

    def has_spare_memory(self) -> bool:
        return True

    def source_on_host(self, source: str) -> str:
        """Return the same path."""
        return source

    async def prepare_fillings(self, container: str) -> None:
        """Leave all work to the start."""
        self.get(container)

    async def fill_volumes(self, container: str) -> None:
        """Have no files."""
        self.get(container)

    async def size(self, container: str) -> ContainerSize:
        """Use no space."""
        self.get(container)
        return ContainerSize()

    async def logs(self, container: str, options: LogOptions) -> AsyncIterator[LogLine]:
        """Yield what was passed to `write`."""
        lines = self._logs.get(self.get(container).id, [])
        for line in lines if options.tail is None else lines[len(lines) - options.tail :]:
            yield line

    async def log_batches(self, container: str, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Yield what was passed to `write`, together."""
        if lines := [line async for line in self.logs(container, options)]:
            yield lines

    async def pause(self, container: str) -> None:
        """Mark a record as paused."""
        self._set_paused(self.get(container), True)

    async def unpause(self, container: str) -> None:
        """Mark a record as running."""
        self._set_paused(self.get(container), False)

    def _set_paused(self, record: Container, paused: bool) -> None:
        if record.state.status != "running":
            raise Conflict(f"container {record.id} is not running")
        self._containers[record.id] = replace(record, state=replace(record.state, paused=paused))

    async def rename(self, container: str, name: str) -> None:
        """Rename a record."""
        record = self.get(container)
        self._containers[record.id] = replace(record, config=replace(record.config, name=name))

    async def attach(self, container: str, options: AttachOptions) -> ContainerStream:
        """Return a stream that echoes its input."""
        return self.terminals.attach(options, self._logs.get(self.get(container).id, []))

    async def stat_path(self, container: str, path: str) -> PathStat:
        """There are no files."""
        raise NotFound(f"Could not find the file {path} in container {container}")

    async def read_archive(self, container: str, path: str) -> AsyncIterator[bytes]:
        """There are no files."""
        await self.stat_path(container, path)
        yield b""

    async def write_archive(
        self,
        container: str,
        path: str,
        archive: AsyncIterator[bytes],
        keeps_kinds: bool,
        gives_to_user: bool = False,
    ) -> None:
        """There are no directories."""
        del archive, keeps_kinds, gives_to_user
        await self.stat_path(container, path)

    async def diff(self, container: str) -> tuple[FileChange, ...]:
        """There are no files."""
        self.get(container)
        return ()

    async def claim_volume(self, mount: Mount, owner: str, containers: Sequence[Container]) -> tuple[str, ...]:
        """There are no files."""
        return ()

    async def follow_image(self, mount: Mount, container: Container) -> str:
        """There are no files."""
        return ""

    async def differing_file(self, old: Container, new: Container, directory: str) -> str:
        """There are no files."""
        return ""

    async def export(self, container: str) -> AsyncIterator[bytes]:
        """There are no files."""
        self.get(container)
        yield b""

    async def commit(self, container: str, request: CommitRequest) -> ImageRecord:
        """Give the container's image another name."""
        image = self.images.get(self.get(container).image_id)
        await self.images.tag(image.id, request.reference)
        return image

    async def resize(self, container: str, height: int, width: int) -> None:
        """Check that it runs."""
        del height, width
        if self.get(container).state.status != "running":
            raise Conflict(f"container {container} is not running")

    async def stats(self, container: str) -> ContainerStats:
        """Return a sample with no usage."""
        return self.terminals.stats(self.get(container))

    async def wait_for_client(self, container: str) -> None:
        """Wait until a client has attached to a container."""

    async def totals(self, containers: Sequence[Container]) -> list[ContainerStats]:
        """Return the part of `stats` that the metrics show, for each container."""
        return [await self.stats(each.id) for each in containers]

    async def top(self, container: str, ps_arguments: str = "-ef") -> ProcessTable:
        """Return a single process."""
        del ps_arguments
        return self.terminals.top(self.get(container))

    async def exec_create(self, container: str, config: ExecConfig) -> ExecRecord:
        """Create an exec instance."""
        return self.terminals.exec_create(self.get(container), config)

    def exec_ids(self, container: str) -> tuple[str, ...]:
        """Return nothing."""
        self.get(container)
        return ()

    async def exec_start(
        self, exec_id: str, detach: bool = False, console_size: tuple[int, int] | None = None
    ) -> ContainerStream | None:
        """Start a command that echoes its input."""
        del console_size
        return self.terminals.exec_start(exec_id, detach)

    async def exec_resize(self, exec_id: str, height: int, width: int) -> None:
        """Remember the size."""
        self.terminals.exec_resize(exec_id, height, width)

    def exec_inspect(self, exec_id: str) -> ExecRecord:
        """Return an exec instance."""
        return self.terminals.exec_inspect(exec_id)
