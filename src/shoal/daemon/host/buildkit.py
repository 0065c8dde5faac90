"""Finds a BuildKit for this node: the one in the settings, one of the host, or a container."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.builder.launchers import (
    ARGUMENTS,
    PROGRAM,
    SETTINGS_FILE,
    SOCKET_NAME,
    START_SECONDS,
    BuildkitProgram,
    listener_of,
)
from shoal.core.containers.oom_score import BACKGROUND_SCORE
from shoal.core.standalone.request import requested_config
from shoal.daemon.host.builder_image import BuilderImage
from shoal.daemon.settings.values import Settings
from shoal.engine.images.registry.remote import Registries
from shoal.engine.protocol import Engine
from shoal.errors import NotFound, Unavailable
from shoal.lib.clock import SystemClock
from shoal.lib.files import make_private_directory
from shoal.lib.safe_text import without_passwords
from shoal.model.containers.container import LogOptions, RunStatus
from shoal.model.containers.requests import ContainerRequest, HostConfig, LogConfig
from shoal.standalone.containers import StandaloneContainers

if TYPE_CHECKING:
    from shoal.builder.loopback import LoopbackRelay
    from shoal.builder.registry_access import RegistryAccess

HOST_SOCKET = Path("/run/buildkit/buildkitd.sock")
# where BuildKit looks for its settings
SETTINGS_DIRECTORY = Path("/etc/buildkit")
CONTAINER = "shoal-buildkit"
CACHE_VOLUME = "shoal-buildkit"
_ACCESS_IN_CONTAINER = Path("/run/shoal-registries")
# BuildKit refuses a profile unless it finds both. It uses neither.
_APPARMOR_FOLDER, _APPARMOR_PARSER = (Path("/sys/kernel/security/apparmor"), Path("/sbin/apparmor_parser"))
_POLL_SECONDS = 0.02
_LOG_LINES = 5
STOP_SECONDS = 5.0


class NodeBuildkit:
    """The BuildKit that this node builds with.

    Args:
        settings: the daemon's settings.
        engine: has the image and the container.
        containers: starts and stops the container.
        registries: has the settings for registries that are in use.
        apparmor_profile: that of containers. Without it, the host's profiles would attach to a build's programs.
    """

    def __init__(
        self,
        settings: Settings,
        engine: Engine,
        containers: StandaloneContainers,
        registries: Registries,
        apparmor_profile: str = "",
    ) -> None:
        self._settings = settings
        self._engine = engine
        self._containers = containers
        self._image = BuilderImage(engine.images, settings.buildkit_image, SystemClock())
        directory = settings.exec_root / "buildkit"
        self._container_socket = directory / "container" / SOCKET_NAME
        can_confine = apparmor_profile and _APPARMOR_FOLDER.exists() and _APPARMOR_PARSER.exists()
        self._confinement = ("--oci-worker-apparmor-profile", apparmor_profile) if can_confine else ()
        self._program = BuildkitProgram(
            Path(PROGRAM), directory / "host", settings.data_root / "buildkit", self._confinement
        )
        self._has_program = False
        self._registries = registries
        self._access_directory = directory / "settings"
        # what the builder was started with; None unless this daemon runs one
        self._access: RegistryAccess | None = None
        self._relay: LoopbackRelay | None = None

    def socket(self) -> Path:
        """Return the socket that `start` would return now."""
        if host := self._settings.buildkit_host:
            return Path(host.removeprefix("unix://"))
        if listener_of(HOST_SOCKET):
            return HOST_SOCKET
        if self._access is None:
            # it may have been installed since the last build, but a builder that runs stays in use
            self._has_program = shutil.which(PROGRAM) is not None
        return self._program.socket if self._has_program else self._container_socket

    async def start(self) -> Path:
        """Start BuildKit unless it runs, and return its socket. Raises ShoalError with what the user can do."""
        socket = self.socket()
        if socket not in (self._program.socket, self._container_socket):
            return socket
        access = await self._read_access()
        await asyncio.to_thread(access.write, self._access_directory)
        if socket == self._container_socket:
            await self._start_container(access)
        elif (SETTINGS_DIRECTORY / SETTINGS_FILE).exists():
            await self._program.start()
        else:
            await self._program.start(access.files.get(SETTINGS_FILE, b""))
        self._access = access
        return socket

    async def root(self) -> Path | None:
        """Return the directory with the data of the BuildKit that `start` has started; None if it started none."""
        if self._access is None:
            return None
        if self._has_program:
            return self._program.root
        return Path((await self._engine.volumes.get(CACHE_VOLUME)).mountpoint)

    async def is_outdated(self) -> bool:
        """Whether the settings for registries have changed, or the image is due for renewal. Raises ShoalError."""
        if self._access is None:
            return False
        return (not self._has_program and self._image.is_due()) or self._access != await self._read_access()

    async def _read_access(self) -> RegistryAccess:
        from shoal.builder.registry_access import read_registry_access

        seen_as = self._access_directory if self._has_program else _ACCESS_IN_CONTAINER
        return await asyncio.to_thread(read_registry_access, self._registries.settings, seen_as)

    async def stop(self) -> None:
        """Stop the program or the container, also if an earlier daemon has started it."""
        self._access = None
        await self._stop_relay()
        await self._program.stop()
        with suppress(NotFound):
            # the cache is a database, which would rather be closed
            await self._containers.stop(CONTAINER, STOP_SECONDS)
            await self._containers.remove(CONTAINER, force=True)

    async def _stop_relay(self) -> None:
        if self._relay is not None:
            await self._relay.stop()

    async def _start_container(self, access: RegistryAccess) -> None:
        from shoal.builder.loopback import LoopbackRelay

        await self._image.provide()
        await self._stop_relay()
        with suppress(NotFound):
            await self._containers.remove(CONTAINER, force=True)
        socket = self._container_socket
        directory = socket.parent
        make_private_directory(directory)
        socket.unlink(missing_ok=True)
        binds = [f"{directory}:/run/buildkit", f"{CACHE_VOLUME}:/var/lib/buildkit"]
        binds.append(f"{self._access_directory}:{_ACCESS_IN_CONTAINER}:ro")
        if SETTINGS_FILE in access.files:
            binds.append(f"{self._access_directory / SETTINGS_FILE}:{SETTINGS_DIRECTORY / SETTINGS_FILE}:ro")
        if self._confinement:
            binds += [f"{path}:{path}:ro" for path in (_APPARMOR_FOLDER.parent, _APPARMOR_PARSER)]
        # builds mustn't depend on the receiver of the node's log driver
        host = HostConfig(
            privileged=True, oom_score_adj=BACKGROUND_SCORE, binds=tuple(binds), log_config=LogConfig(type="local")
        )
        request = ContainerRequest(
            image=self._settings.buildkit_image,
            cmd=[*ARGUMENTS, *self._confinement],
            env=access.variables,
            host_config=host,
        )
        container = await self._containers.create(requested_config(request, CONTAINER))
        await self._containers.start(container.id)
        for _ in range(int(START_SECONDS / _POLL_SECONDS)):
            if pid := listener_of(socket):
                self._relay = LoopbackRelay()
                await self._relay.start(pid, access.loopback_servers)
                return
            if self._engine.get(container.id).state.status != RunStatus.RUNNING:
                break
            await asyncio.sleep(_POLL_SECONDS)
        options = LogOptions(tail=_LOG_LINES)
        last = [
            line.data.decode("utf-8", "replace").strip()
            async for line in self._engine.streams.logs(container.id, options)
        ]
        raise Unavailable(f"the builder in container {CONTAINER} did not start: {without_passwords(' / '.join(last))}")
