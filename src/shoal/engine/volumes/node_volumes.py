"""The volumes of a node, local or of plugins: finds the driver for each name, and knows which containers use it."""

from __future__ import annotations

import asyncio
import contextlib
import posixpath
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from pathlib import Path

import structlog

from shoal.core.containers.volume import (
    ANONYMOUS,
    KEPT,
    LOCAL_DRIVER,
    is_anonymous,
    options_text,
    users_of,
    volume_requests,
    volumes_of,
)
from shoal.engine.events import NodeEvents
from shoal.engine.plugins.client import PluginClient
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.engine.volumes.plugin_volumes import PluginVolumes
from shoal.engine.volumes.stamp_files import StampFiles
from shoal.engine.volumes.volume_mounts import VolumeMounts
from shoal.engine.volumes.written_files import has_written_files, move_files
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.language.host_paths import is_within, mount_point
from shoal.lib.locks import NamedLocks
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.base import replace
from shoal.model.containers.container import Container, ContainerConfig, RunStatus
from shoal.model.containers.volume import Volume, VolumeRequest, VolumeUsage

_log = structlog.get_logger(__name__)


def ignored_options(volume: Volume, requested: Mapping[str, str]) -> str:
    """Describe requested options that differ from those of an existing volume; empty if there are none.

    A request without options accepts the volume as it is.
    """
    if not requested or dict(requested) == dict(volume.options):
        return ""
    has = options_text(volume.options) or "no options"
    wants = options_text(requested)
    return (
        f"volume {volume.name} already exists with {has}; {wants} is ignored; "
        "remove the volume first, or use another name"
    )


def volume_warnings(config: ContainerConfig, volumes: Iterable[Volume]) -> tuple[str, ...]:
    """Return warnings about a container's volume options that differ from those of existing volumes."""
    known = {volume.name: volume for volume in volumes}
    requests = volume_requests(config).values()
    texts = (ignored_options(known[each.name], each.driver_opts) for each in requests if each.name in known)
    return tuple(text for text in texts if text)


class NodeVolumes:
    """The named volumes of one node.

    Args:
        local: the volumes on disk.
        of_plugins: the others.
        containers: returns the current containers.
        events: receives events about volumes.
        daemon_id: signs the stamps.
    """

    def __init__(
        self,
        local: LocalVolumes,
        of_plugins: PluginVolumes,
        containers: Callable[[], Iterable[Container]],
        events: NodeEvents,
        daemon_id: str = "",
    ) -> None:
        self.stamps = StampFiles(local, daemon_id)
        self._local = local
        self.copies_root = local.copies_root
        self.pool = local.pool
        self.has_options = local.needs_mount
        self._of_plugins = of_plugins
        self._locks = NamedLocks()
        self.mounts = VolumeMounts(local, of_plugins, self._locks)
        self._containers = containers
        self._events = events

    def start_up(self) -> None:
        """Load the records. Blocking."""
        self._local.start_up()
        self._of_plugins.start_up()

    async def create(self, request: VolumeRequest, default_driver: str = "") -> Volume:
        """Create a volume, or return the existing one of that name. Raises Conflict if that has another driver.

        As in Docker, other options don't change an existing volume; the log mentions them. Without a driver, a request
        accepts an existing volume of any driver, and a new one gets `default_driver`.
        """
        name, driver = request.name, request.driver or default_driver or LOCAL_DRIVER
        async with self._locks[name]:
            try:
                client = None if driver == LOCAL_DRIVER else await self._of_plugins.client(driver)
                volume = await self._existing(request, client)
                is_new = volume is None
                if volume is None and client is not None:
                    volume = await self._of_plugins.create(client, request)
            except ShoalError as error:
                raise type(error)(f"create {name}: {error.message}") from None
            if volume is None:
                volume = await asyncio.to_thread(self._local.create, name, request.driver_opts, request.labels)
        if is_new:
            self._events.emit_volume_event("create", name, driver=volume.driver)
        elif ignored := ignored_options(volume, request.driver_opts):
            _log.warning("options for an existing volume are ignored", reason=ignored)
        return volume

    async def _existing(self, request: VolumeRequest, client: PluginClient | None) -> Volume | None:
        """Return the volume that satisfies a request, if any. `client` is the plugin that would create it."""
        name, driver = request.name, client.name if client else LOCAL_DRIVER
        recorded = self._of_plugins.recorded().get(name)
        try:
            if self._local.has(name) or recorded or not (request.driver or ANONYMOUS in request.labels):
                volume = await self.get(name)
            elif client is not None:
                volume = await self._of_plugins.get(client, name)
            else:
                return None
        except NotFound as error:
            if recorded and recorded.driver != driver:
                # its plugin may only be out of order, so another driver takes the name over on request alone
                if not request.driver or name in self.used():
                    raise Conflict(f"{error.message}; to use the name again: docker volume rm -f {name}") from None
                self._of_plugins.forget(name)
            return None
        if request.driver and volume.driver != driver:
            raise Conflict(f"driver '{volume.driver}' already has volume '{name}': volume name must be unique")
        return volume if volume.driver == LOCAL_DRIVER else await self._of_plugins.adopt(volume, request)

    async def create_for(self, config: ContainerConfig) -> ContainerConfig:
        """Create the volumes of a new container, and return its config with their plugins. Raises like `create`."""
        volumes = [await self.create(request, config.volume_driver) for request in volume_requests(config).values()]
        return replace(
            config, volume_plugins={each.name: each.driver for each in volumes if each.driver != LOCAL_DRIVER}
        )

    async def remove_anonymous(self, config: ContainerConfig) -> None:
        """Remove the anonymous volumes of a removed container."""
        anonymous = [mount for mount in config.mounts if is_anonymous(mount) and not self._is_kept(mount.source)]
        used = self.used() if anonymous else frozenset()
        for mount in anonymous:
            if mount.source not in used and (
                self._local.has(mount.source) or mount.source in self._of_plugins.recorded()
            ):
                try:
                    await self.remove(mount.source)
                except (NotFound, Conflict):
                    continue
                except ShoalError as error:
                    _log.warning("cannot remove a container's volume", name=mount.source, reason=error.message)

    def _is_kept(self, name: str) -> bool:
        return self._local.has(name) and KEPT in self._local.get(name).labels

    async def has_written_files(self, name: str, container: Container, target: str) -> bool:
        """Whether the local volume that a container has at `target` has files that its image hasn't put there."""
        volume, directory, config = self._local.get(name), self._local.path(name), container.config
        if KEPT in volume.labels:
            return True
        if not container.state.started_at_ns:
            return False
        targets = [*(mount_point(each.target) for each in config.mounts), *(each.path for each in config.files)]
        inner = [each for each in targets if is_within(each, target)]
        mount_points = {directory / posixpath.relpath(each, mount_point(target)) for each in inner}
        # nothing says when a volume that an earlier container has left was filled
        is_own = volume.created_at_ns >= container.created_at_ns
        filled_at_ns = container.state.started_at_ns if is_own else 0
        return await in_own_thread(has_written_files, directory, volume.created_at_ns, filled_at_ns, mount_points)

    async def keep(self, name: str, labels: Mapping[str, str]) -> None:
        """Let an anonymous volume outlive its containers, with further labels. Raises NotFound, OSError."""
        async with self._locks[name]:
            others = {key: value for key, value in self._local.get(name).labels.items() if key != ANONYMOUS}
            await asyncio.to_thread(self._local.set_labels, name, {**others, **labels, KEPT: ""})

    async def take_over(self, former_name: str, name: str, labels: Mapping[str, str]) -> None:
        """Give a local volume's files to another, which is created if necessary, and remove it. Raises Conflict."""
        async with self._locks[former_name], self._locks[name]:
            if not self._local.has(former_name):
                return
            if not self._local.has(name):
                # a container that is still running on it keeps the same directory
                await asyncio.to_thread(self._local.rename, former_name, name, labels)
                self._events.emit_volume_event("create", name, driver=LOCAL_DRIVER)
            else:
                self._refuse_if_open(former_name)
                await uninterrupted(in_own_thread(move_files, self._local.path(former_name), self._local.path(name)))
                await in_own_thread(self._local.remove, former_name)
        self._events.emit_volume_event("destroy", former_name, driver=LOCAL_DRIVER)

    @contextlib.asynccontextmanager
    async def exclusively(self, name: str) -> AsyncIterator[Path]:
        """Provide the directory of a local volume, which nobody removes or replaces meanwhile. Raises NotFound."""
        async with self._locks[name]:
            yield Path(self._local.get(name).mountpoint)

    def warnings(self, config: ContainerConfig) -> tuple[str, ...]:
        """Return warnings about volume options that differ from those of existing volumes and are ignored."""
        return volume_warnings(config, self.known())

    def emit(self, container: Container, action: str) -> None:
        """Publish `mount` or `unmount` events for a container's volumes."""
        for mount in container.config.mounts:
            if mount.type != "volume" or not mount.source:
                continue
            more = {
                "container": container.id,
                "driver": container.config.volume_plugins.get(mount.source, LOCAL_DRIVER),
            }
            if action == "mount":
                more |= {"destination": mount.target, "propagation": "", "read/write": str(not mount.read_only).lower()}
            self._events.emit_volume_event(action, mount.source, **more)

    async def get(self, name: str) -> Volume:
        """Return a volume. Raises NotFound, or ShoalError if its plugin is away."""
        return self._local.get(name) if self._local.has(name) else await self._of_plugins.find(name)

    async def survey(self) -> tuple[tuple[Volume, ...], list[str]]:
        """Return all volumes by name, and warnings about plugins that don't answer."""
        found, warnings = await self._of_plugins.survey()
        found |= {volume.name: volume for volume in self._local.list()}
        return tuple(volume for _, volume in sorted(found.items())), warnings

    def local(self) -> tuple[Volume, ...]:
        """Return the volumes of the local driver."""
        return self._local.list()

    def known(self) -> tuple[Volume, ...]:
        """Also return the volumes of plugins that were created or used on this node, without asking a plugin."""
        return (*self._local.list(), *self._of_plugins.recorded().values())

    def used(self) -> frozenset[str]:
        """Return the names of volumes that containers refer to, whether they are running or not."""
        return frozenset().union(*(volumes_of(container.config) for container in self._containers()))

    async def usage(self) -> tuple[VolumeUsage, ...]:
        """Return the disk usage of each local volume. Reads all of their directories."""
        containers = [(container.id, container.config) for container in self._containers()]

        def measure() -> tuple[VolumeUsage, ...]:
            return tuple(
                VolumeUsage(
                    volume=volume,
                    size_bytes=self._local.size_bytes(volume.name),
                    containers=len(users_of(volume.name, containers)),
                )
                for volume in self._local.list()
            )

        return await in_own_thread(measure)

    async def remove(self, name: str, force: bool = False) -> None:
        """Remove a volume and its data. Raises NotFound, Conflict if a container refers to it, or ShoalError.

        With `force`, this node forgets a volume even if its plugin doesn't remove it.
        """
        self._refuse_if_used(name)  # without waiting for a mount that hangs
        async with self._locks[name]:
            volume = self._of_plugins.recorded().get(name) or await self.get(name)
            self._refuse_if_used(name)
            if volume.driver == LOCAL_DRIVER:
                await in_own_thread(self._local.remove, name)
            else:
                try:
                    await self._of_plugins.remove(volume)
                except ShoalError as error:
                    if not force:
                        raise ShoalError(f"remove {name}: {error.message}") from None
                    _log.warning("forgetting a volume that its plugin did not remove", name=name, reason=error.message)
                    self._of_plugins.forget(name)
        self._events.emit_volume_event("destroy", name, driver=volume.driver)

    async def replace_with(self, directory: Path, place_for_old: Path | None) -> None:
        """Make a copy the volume of its name; see `LocalVolumes.replace_with`. Raises Conflict, OSError."""
        name = directory.name
        async with self._locks[name]:
            self._refuse_if_open(name)
            if name in self._of_plugins.recorded():
                raise Conflict(f"a plugin has a volume {name} on this node")
            await asyncio.to_thread(self._local.replace_with, directory, place_for_old)
        self._events.emit_volume_event("create", name, driver=LOCAL_DRIVER)

    async def give_up(self, name: str, place: Path) -> None:
        """Turn a local volume into a copy at `place`. Stopped containers may refer to it. Raises Conflict, OSError."""
        async with self._locks[name]:
            self._refuse_if_open(name)
            await asyncio.to_thread(self._local.give_up, name, place)
        self._events.emit_volume_event("destroy", name, driver=LOCAL_DRIVER)

    def _refuse_if_open(self, name: str) -> None:
        for container in self._containers():
            if container.state.status == RunStatus.RUNNING and name in volumes_of(container.config):
                raise Conflict(f"volume {name} is in use by the running container {container.config.name}")

    def _refuse_if_used(self, name: str) -> None:
        if users := users_of(name, ((container.id, container.config) for container in self._containers())):
            raise Conflict(f"remove {name}: volume is in use - [{', '.join(users)}]")

    async def prune(self, is_wanted: Callable[[Volume], bool]) -> tuple[tuple[str, ...], int]:
        """Remove the unused volumes for which `is_wanted` returns True; return their names and the bytes freed.

        As in Docker, volumes of plugins and those with options stay: their data is elsewhere.
        """
        removed, freed_bytes = [], 0
        for volume in self._local.list():
            if not volume.options and volume.name not in self.used() and is_wanted(volume):
                size_bytes = await in_own_thread(self._local.size_bytes, volume.name)
                await self.remove(volume.name)
                removed.append(volume.name)
                freed_bytes += size_bytes
        return tuple(removed), freed_bytes
