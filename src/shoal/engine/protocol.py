"""The interface of a container engine. Implementations: runc (`engine.py`), and a fake one for simulations."""

from __future__ import annotations

import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from shoal.engine.events import NodeEvents
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.language.platform import Platform
from shoal.model.base import Struct
from shoal.model.containers.container import (
    Amendment,
    ArchivedLine,
    CommitRequest,
    Container,
    ContainerConfig,
    ContainerSize,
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
from shoal.model.containers.project_files import Filling
from shoal.model.containers.spec import Mount
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, Output, ProcessTable
from shoal.model.containers.swarm_images import EndedTag, SharedImage
from shoal.model.containers.volume import Volume, VolumeRequest, VolumeUsage
from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.stamps import Directory, LocalStamp

if TYPE_CHECKING:
    from aiohttp import BaseConnector

Overtime = Callable[[], Awaitable[None]]


class RegistryCredentials(Struct):
    """Credentials for one registry; never sent to mirrors.

    The registry's token service exchanges an `identity_token` for tokens; a `registry_token` is one of those.
    """

    username: str = ""
    password: str = ""
    identity_token: str = ""
    registry_token: str = ""


class SwarmRegistry(NamedTuple):
    """The managers that serve the swarm's images, in the order to try them, and the TLS settings for them."""

    addresses: tuple[str, ...]
    context: ssl.SSLContext
    server_name: str
    make_connector: Callable[[], BaseConnector] | None = None


class PullProgress(Struct):
    """One step of a pull, in the form Docker streams. `id` is a short layer id, or empty."""

    status: str
    id: str = ""
    current_bytes: int = 0
    total_bytes: int = 0


class ImagesUsage(Struct):
    """By image id, the bytes of unpacked layers that it shares with other images."""

    shared_bytes: dict[str, int] = {}


class Images(Protocol):
    """The images of a node. A reference is `[registry/]name[:tag][@digest]`, an image id, or a unique prefix of one."""

    def list(self) -> tuple[ImageRecord, ...]:
        """Return all images, newest first."""

    def get(self, reference: str) -> ImageRecord:
        """Return an image. Raises NotFound (`No such image: …`), or InvalidArgument if a prefix is ambiguous."""

    def of_container(self, image_id: str) -> ImageRecord:
        """Return an image that a container uses, by id, even if it was removed since. Raises NotFound."""

    def pull(
        self, reference: str, credentials: RegistryCredentials | None = None, platform: str = ""
    ) -> AsyncIterator[PullProgress]:
        """Pull an image; the last step contains the digest. Raises NotFound, Unauthenticated, Unavailable.

        `platform`: `os/architecture/variant`; empty for this machine's platform.
        """

    def push(self, reference: str, credentials: RegistryCredentials | None = None) -> AsyncIterator[PullProgress]:
        """Push an image to the registry in its name; the last step contains the digest.

        Raises the same errors as `pull`.
        """

    async def remote_tags(self, name: str, credentials: RegistryCredentials | None = None) -> tuple[str, ...]:
        """Return all tags of a repository. Raises NotFound, Unauthenticated, Unavailable."""

    async def check_login(self, registry: str, credentials: RegistryCredentials) -> None:
        """Check credentials with a registry. Raises Unauthenticated, Unavailable."""

    async def search(
        self, registry: str, words: str, limit: int, credentials: RegistryCredentials | None = None
    ) -> tuple[dict[str, Any], ...]:
        """Search a registry for repositories; returns its descriptions of them. Raises Unavailable, ShoalError."""

    def history(self, reference: str) -> tuple[HistoryStep, ...]:
        """Return the history of an image, newest step first. Raises NotFound."""

    def usage(self) -> ImagesUsage:
        """Return the disk usage of images."""

    async def parts(self) -> ImageParts:
        """Measure everything that images occupy on the disk."""

    async def prune(self, is_wanted: Callable[[ImageRecord], bool]) -> tuple[tuple[tuple[str, str], ...], int]:
        """Remove the images that no container uses and for which `is_wanted` returns True.

        Returns pairs like `remove`, and the bytes freed.
        """

    async def inspect_remote(
        self, reference: str, credentials: RegistryCredentials | None = None, timeout_seconds: float = 15.0
    ) -> RemoteManifest:
        """Look a reference up in its registry. Raises Unavailable if it doesn't answer in time, NotFound, …"""

    async def import_root(
        self,
        archive: AsyncIterator[bytes],
        reference: str,
        changes: tuple[str, ...] = (),
        message: str = "",
        platform: str = "",
    ) -> ImageRecord:
        """Create an image from a tar of a root filesystem, which may be compressed, like `docker import`."""

    async def load(
        self,
        archive: AsyncIterator[bytes],
        platform: Platform | None = None,
        check_name: Callable[[str], None] | None = None,
    ) -> tuple[str, ...]:
        """Load a `docker save` or OCI archive; returns the references or ids loaded.

        `platform`: load only images for it, instead of those for this machine.
        `check_name`: raises for a name that must not be given; then none is.
        """

    def save(self, references: tuple[str, ...]) -> AsyncIterator[bytes]:
        """Stream a `docker save` archive of images."""

    def tagging_for_deployment(self, references: Iterable[str]) -> AbstractContextManager[None]:
        """Let these names count as a deployment's builds, if images get them during the block."""

    async def tag(self, reference: str, new_reference: str) -> None:
        """Add a name to an image."""

    async def record_digest(self, reference: str, pinned: str) -> None:
        """Let an image be found by `NAME@DIGEST`, which it had in a registry. Raises InvalidArgument, Conflict."""

    def shared(self) -> tuple[SharedImage, ...]:
        """Return the images that this node has and no registry, newest first."""

    def blob(self, digest: str) -> Path | None:
        """Return the file of a blob, None if this node doesn't have it."""

    def manifest_of(self, reference: str) -> str:
        """Return the digest of an image's manifest on this node. `NAME@ID` is valid too. Raises NotFound."""

    async def restore_blob(self, digest: str) -> None:
        """Make a blob again if it was dropped to save space. Raises ShoalError."""

    async def keep(self, repository: str, digest: str) -> str | None:
        """Give an image a name by digest, which it keeps when its tag moves to another image.

        Returns the image's id, or None if this node doesn't have it.
        """

    def pulled(self) -> tuple[str, ...]:
        """Return the names by digest that registries have confirmed."""

    @property
    def ended_tags(self) -> tuple[EndedTag, ...]:
        """The latest tags that users have removed, pulled or pushed."""

    async def obtain(self, reference: str, registry: SwarmRegistry) -> str:
        """Fetch an image from the swarm unless this node has it; return its id. Raises NotFound, ShoalError."""

    async def remove(self, reference: str, force: bool = False) -> tuple[tuple[str, str], ...]:
        """Remove a name, and the image with its last name.

        Returns pairs of "Untagged" or "Deleted" and the name or id. Raises Conflict if a container uses the image.
        """


class StampDisk(Protocol):
    """Stores the stamps of volumes and folders, and looks at their directories. Methods raise OSError."""

    daemon_id: str

    def load(self) -> list[LocalStamp]:
        """Return all stamps."""

    async def inspect(self, source: str, mounted_at: Sequence[tuple[int, str]], sampled: bytes) -> Directory:
        """Look at a directory, and a sample of its files that includes the path `sampled`.

        `mounted_at`: the processes that should have it mounted, each with the path.
        """

    async def find_databases(
        self, source: str, mounted_at: Sequence[tuple[int, str]], known: Sighting, is_thorough: bool
    ) -> Sighting:
        """Look for databases in a sample of a directory, or in all of it if `is_thorough`."""

    async def held_locks(self, mounted_at: Sequence[tuple[int, str]]) -> frozenset[str]:
        """Return a text for each lock that the containers of these processes hold below these paths."""

    async def mark(self, source: str, generation: int) -> bool:
        """Attach a generation to the directory itself, durably; return whether its filesystem allows that."""

    async def save(self, local: LocalStamp) -> None:
        """Store a stamp durably."""

    async def forget(self, source: str) -> None:
        """Remove a stamp."""


class Volumes(Protocol):
    """The named volumes of a node."""

    @property
    def stamps(self) -> StampDisk:
        """The stamps of these volumes, and of the node's folders."""

    async def create(self, request: VolumeRequest) -> Volume:
        """Create a volume, or return the existing one of that name. Raises InvalidArgument, NotFound, Unimplemented."""

    async def get(self, name: str) -> Volume:
        """Return a volume. Raises NotFound, or ShoalError if its plugin is away."""

    async def survey(self) -> tuple[tuple[Volume, ...], list[str]]:
        """Return all volumes by name, and warnings about plugins that don't answer."""

    def local(self) -> tuple[Volume, ...]:
        """Return the volumes of the local driver."""

    def known(self) -> tuple[Volume, ...]:
        """Also return the volumes of plugins that were created or used on this node, without asking a plugin."""

    def used(self) -> frozenset[str]:
        """Return the names of volumes that containers refer to, whether they are running or not."""

    def warnings(self, config: ContainerConfig) -> tuple[str, ...]:
        """Return warnings about volume options that differ from those of an existing volume and are ignored."""

    async def has_written_files(self, name: str, container: Container, target: str) -> bool:
        """Whether the local volume that a container has at `target` has files that its image hasn't put there."""

    async def keep(self, name: str, labels: Mapping[str, str]) -> None:
        """Let an anonymous volume outlive its containers, with further labels. Raises NotFound, OSError."""

    async def take_over(self, former_name: str, name: str, labels: Mapping[str, str]) -> None:
        """Give a local volume's files to another, which is created if necessary, and remove it. Raises Conflict."""

    async def usage(self) -> tuple[VolumeUsage, ...]:
        """Return the disk usage of each volume."""

    async def remove(self, name: str, force: bool = False) -> None:
        """Remove a volume and its data. Raises NotFound, Conflict if a container refers to it, or ShoalError."""

    async def prune(self, is_wanted: Callable[[Volume], bool]) -> tuple[tuple[str, ...], int]:
        """Remove the unused volumes for which `is_wanted` returns True; return their names and the bytes freed."""


class ContainerStream(Protocol):
    """Output and input of a process in a container, for an exec instance or an attached client.

    A reader that stops reading blocks the process, so callers must `close` when done. One reader and one writer at a
    time.
    """

    async def read(self) -> Output | None:
        """Return the next piece of output, or None at the end."""

    async def write(self, data: bytes) -> None:
        """Write input. It is dropped if the process has exited or its stdin is closed."""

    async def close_input(self) -> None:
        """End the input. A terminal stays open, as in Docker."""

    async def close(self) -> None:
        """Detach. The process keeps running and its further output is dropped."""


class Changes(Protocol):
    """Changes of a container that neither start nor stop it."""

    async def pause(self, container: str) -> None:
        """Freeze a container's processes. Raises Conflict if it isn't running or is already paused."""

    async def unpause(self, container: str) -> None:
        """Resume a container's processes. Raises Conflict if it isn't paused."""

    async def rename(self, container: str, name: str) -> None:
        """Rename a container. Raises NameConflict or InvalidArgument."""

    async def update(self, container: str, config: ContainerConfig) -> None:
        """Change a container's limits (memory, CPU, processes), immediately if it is running, and store them.

        Raises InvalidArgument if the host or the kernel refuses them.
        """

    async def amend(self, container: str, change: Amendment, durable: bool = True) -> Container:
        """Change the recorded settings of a container. They are on disk when this returns.

        `durable`: False if the change may be lost in a crash when the disk takes no writes.
        """


class Deadlines(Protocol):
    """What happens to containers even if the daemon hangs or is dead."""

    async def kill_at(self, container_id: str, at_seconds: float) -> None:
        """Let a container run, and start, only until this time of `Clock.boot_seconds`. Raises ShoalError."""

    async def end_lease(self, container_id: str) -> None:
        """Take `kill_at` back. Raises ShoalError."""


class Files(Protocol):
    """The files of containers."""

    async def size(self, container: str) -> ContainerSize:
        """Return the disk space of a container. Reads everything it has written."""

    async def fill_volumes(self, container: str) -> None:
        """Fill the empty volumes of a new container from its image, before its first start would. Raises ShoalError."""

    async def stat_path(self, container: str, path: str) -> PathStat:
        """Describe a path in a container. Raises NotFound, or Unimplemented for a volume of a stopped container."""

    def read_archive(self, container: str, path: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a path in a container. Raises the same errors as `stat_path`."""

    def export(self, container: str) -> AsyncIterator[bytes]:
        """Yield a tar archive of a container's root filesystem, without volumes and bind mounts."""

    async def diff(self, container: str) -> tuple[FileChange, ...]:
        """Return the changes to the image's files, by path."""

    async def claim_volume(self, mount: Mount, owner: str, containers: Sequence[Container]) -> tuple[str, ...]:
        """Let a local volume follow an owner's images if one of these has filled it; return all of its owners."""

    async def follow_image(self, mount: Mount, container: Container) -> str:
        """Give a claimed volume the files of a container's image. Raises OSError.

        Returns the path of a file that stays hidden, or nothing.
        """

    async def differing_file(self, old: Container, new: Container, directory: str) -> str:
        """Return a path below a directory that the images of two containers don't have alike; empty if none."""

    async def commit(self, container: str, request: CommitRequest) -> ImageRecord:
        """Create an image from a container. Raises InvalidArgument."""

    async def write_archive(
        self,
        container: str,
        path: str,
        archive: AsyncIterator[bytes],
        keeps_kinds: bool,
        gives_to_user: bool = False,
    ) -> None:
        """Unpack a tar archive, plain or compressed, into a directory of a container.

        `keeps_kinds`: don't replace a directory with a file, or a file with a directory. `gives_to_user`: files belong
        to the container's user if it isn't root, instead of their owners in the archive.
        Raises the same errors as `stat_path`, InvalidArgument, and Forbidden if the filesystem is read-only.
        """


class Streams(Protocol):
    """What can be watched of containers."""

    def logs(self, container: str, options: LogOptions) -> AsyncIterator[LogLine]:
        """Yield log lines, oldest first; with `follow`, until the container exits."""

    def log_batches(self, container: str, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Like `logs`, but yield together the lines that are available together: much faster for long logs."""

    async def attach(self, container: str, options: AttachOptions) -> ContainerStream:
        """Attach to a container; the stream ends when it exits.

        For a stopped container the stream ends at once, unless it is a plain one: then it begins with the next start.
        """

    async def resize(self, container: str, height: int, width: int) -> None:
        """Resize a container's terminal. Raises Conflict if it isn't running."""

    async def stats(self, container: str) -> ContainerStats:
        """Return current resource usage; `at_ns` is 0 if the container isn't running."""

    async def wait_for_client(self, container: str) -> None:
        """Wait until a client has attached to a container."""

    async def totals(self, containers: Sequence[Container]) -> list[ContainerStats]:
        """Return the part of `stats` that the metrics show, for each container."""

    async def top(self, container: str, ps_arguments: str = "-ef") -> ProcessTable:
        """Return a container's processes as `ps` shows them. Raises Conflict (not running) or ShoalError (no `ps`)."""


class ArchivedLogs(Protocol):
    """The logs of removed tasks."""

    def read(
        self, service_ids: Sequence[str], options: LogOptions, stack: str = ""
    ) -> AsyncIterator[tuple[ArchivedLine, ...]]:
        """Yield lines in batches, oldest first. `stack`: also those of all other services that it has had."""

    def clear(self) -> None:
        """Delete all of them. Blocking."""


class Commands(Protocol):
    """Further commands in running containers."""

    async def create(self, reference: str, config: ExecConfig) -> ExecRecord:
        """Create an exec instance. Raises Conflict if the container isn't running or is paused, or InvalidArgument."""

    def unfinished(self, reference: str) -> tuple[str, ...]:
        """Return the ids of a container's exec instances that have not exited."""

    async def start(
        self, exec_id: str, detach: bool = False, console_size: tuple[int, int] | None = None
    ) -> ContainerStream | None:
        """Start a command. With `detach` its stdio is /dev/null and None is returned.

        Raises NotFound, Conflict (already started, or container not running), InvalidArgument with runc's reason.
        """

    async def resize(self, exec_id: str, height: int, width: int) -> None:
        """Resize a command's terminal. Raises NotFound if it has none."""

    def get(self, exec_id: str) -> ExecRecord:
        """Return an exec instance. Raises NotFound (`No such exec instance: …`)."""


class Engine(Protocol):
    """The containers of a node. Containers are named by full id, unique id prefix or name, with or without a `/`."""

    @property
    def images(self) -> Images:
        """Images of this node."""

    @property
    def volumes(self) -> Volumes:
        """Named volumes of this node."""

    @property
    def events(self) -> NodeEvents:
        """Events of this node's containers, images and volumes."""

    @property
    def changes(self) -> Changes:
        """Changes of a container that neither start nor stop it."""

    @property
    def deadlines(self) -> Deadlines:
        """What happens to containers even if the daemon hangs or is dead."""

    @property
    def files(self) -> Files:
        """The files of containers."""

    @property
    def log_archive(self) -> ArchivedLogs:
        """The logs of removed tasks."""

    @property
    def streams(self) -> Streams:
        """What can be watched of containers."""

    @property
    def execs(self) -> Commands:
        """Further commands in running containers."""

    async def create(self, config: ContainerConfig) -> Container:
        """Create a container. Raises NotFound (image), NameConflict, or InvalidArgument if the host can't run it."""

    async def start(self, container: str) -> Container:
        """Start a container, or start a stopped one again, and return it with its pid.

        Raises InvalidArgument with runc's reason.
        """

    async def fail_start(self, container: str, reason: str) -> None:
        """Record why a container could not be started, for a reason outside the engine."""

    async def wait(self, container: str, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """Wait until a container has exited (returns at once if it has) or `condition` holds.

        Works across restarts of the daemon and of the keeper.
        """

    def check_repeatedly(self, container: str, command: str) -> AsyncGenerator[int | None, None]:
        """Yield the exit codes of a shell command (None: timed out), until the container exits or is unhealthy."""

    async def wait_for_health(self, container: str, wanted: frozenset[HealthStatus]) -> Health | None:
        """Wait until the health status is one of `wanted`. Returns None without a health check, or after the exit."""

    async def stop(
        self,
        container: str,
        timeout_seconds: float | None = None,
        signal: str | None = None,
        overtime: Overtime | None = None,
    ) -> float:
        """Send the stop signal, then SIGKILL after `timeout_seconds` (default: the container's own, else 10), and
        wait. Returns those seconds if they have run out, otherwise 0.

        If the program still handles the signal by then, it is killed only when `overtime` has returned.
        """

    async def kill(self, container: str, signal: str = "SIGKILL") -> None:
        """Send a signal to the container's main process; SIGKILL also waits for its exit."""

    async def remove(self, container: str, force: bool = False, keeps_volumes: bool = False) -> None:
        """Remove a stopped container (with `force`, a running one too) and its files. Raises Conflict if it is running.

        `keeps_volumes`: its anonymous volumes remain.
        """

    def get(self, container: str) -> Container:
        """Return a container. Raises NotFound (`No such container: …`)."""

    def list(self) -> tuple[Container, ...]:
        """Return all containers, newest first."""

    def source_on_host(self, source: str) -> str:
        """Return the path that is mounted if a container asks for this one: the same, unless it is one of Docker's."""

    def filled_mount(self, source: str, name: str) -> FilledMount:
        """Return the source of a bind mount that has this name in its project."""

    async def fill_mount(self, source: str, filling: Filling) -> None:
        """Write a project's files to a folder that has had some before, without a container. Raises ShoalError."""

    async def prepare_fillings(self, container: str) -> None:
        """Shorten the start of a created container by copying its project's files now. Its mounts stay as they are."""

    def has_spare_memory(self) -> bool:
        """Whether the node could run each of its containers twice."""

    def device_names(self) -> tuple[str, ...]:
        """Return the devices that containers can request by name. Blocking."""
