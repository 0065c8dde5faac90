"""Starts a service's image on scratch data, to load a dump or to check what a rehearsal has restored.

The data is in directories of the staging area. While a container runs they are its anonymous volumes, so the image
fills empty ones as it would for a task, and removing the container is all the cleanup that a crash leaves to do.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import secrets
import stat
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

from shoal.agent.backups.commands import one_line, run_command
from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.staging import StagedCopies
from shoal.core.data.backups.isolation import TRIAL_LABEL, isolated, sources_to_replace
from shoal.core.tasks.container_config import container_config
from shoal.core.tasks.payload_files import Payloads
from shoal.engine.engine import RuncEngine
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.disk.trees import remove_tree, walk_path
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.base import replace
from shoal.model.containers.container import (
    TASK_ID_LABEL,
    Container,
    ContainerConfig,
    ContainerKind,
    HealthStatus,
    LogOptions,
    RunStatus,
)
from shoal.model.volumes.calls import TrialService

MAX_HEALTH_SECONDS = 3600.0
# How long to wait for a TCP port, if the image declares one and if not. The images of PostgreSQL and MariaDB set up a
# new database with a temporary server, which passes many health checks but has no port. That of MongoDB listens on
# loopback only.
LISTEN_SECONDS, UNDECLARED_LISTEN_SECONDS = 120.0, 10.0
# a database may listen before it answers
CHECK_RETRY_SECONDS = 20.0
MAX_CHECK_SILENCE_SECONDS = 3600.0
POLL_SECONDS = 0.5
LOG_LINES = 5
_JUDGED = frozenset({HealthStatus.HEALTHY, HealthStatus.UNHEALTHY})
_TCP_LISTEN = "0A"


class Trial:
    """Serves one request, within `StagedCopies.reserving`. All methods raise ShoalError and OSError.

    Attributes:
        directories: the scratch data, by the volume or folder that it stands for. What isn't here begins empty.
    """

    def __init__(
        self,
        engine: RuncEngine,
        parts: NodeParts,
        places: StagedCopies,
        meter: ProgressMeter,
        service: TrialService,
        place: Path,
    ) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._meter = meter
        self._service = service
        self._place = place
        self.directories: dict[str, Path] = {}
        # restored single files, by the sources that they stand for
        self.files: dict[str, Path] = {}

    async def load(self, dump: Path) -> set[str]:
        """Load a dump into an empty database and stop that; return the volumes and folders that it has gone to."""
        async with self._running() as (container, scratch):
            await self._await_readiness(container, scratch, needs_health=False)
            before = await in_own_thread(_fingerprints, scratch)
            with dump.open("rb") as file:
                self._meter.begin("loading the dump", file.tell, os.fstat(file.fileno()).st_size)
                try:
                    await run_command(self._engine, container.id, "load", self._service.load_command, source=file)
                finally:
                    self._meter.begin("stopping the database")
            await self._require_running(container)
            await self._engine.stop(container.id)
            after = await in_own_thread(_fingerprints, scratch)
            for source, path in scratch.items():
                self.directories[source] = path.rename(self._place / path.parent.name)
        return {source for source in scratch if before[source] != after[source]}

    async def check(self) -> str:
        """Start the image on the data, which is gone afterwards; return what that has shown."""
        command = self._service.check_command
        async with self._running() as (container, _):
            await self._await_readiness(container, {}, needs_health=not command)
            if command:
                await self._run_check(container, command)
                return "the check command succeeds"
        if container.state.health is not None:
            return "the service is healthy"
        return "the service starts, though neither a health check nor --backup-check has looked at the data"

    async def _run_check(self, container: Container, command: str) -> None:
        self._meter.begin("running the check command")
        deadline = self._parts.clock.monotonic() + CHECK_RETRY_SECONDS
        while True:
            try:
                await run_command(
                    self._engine, container.id, "check", command, max_silence_seconds=MAX_CHECK_SILENCE_SECONDS
                )
                return
            except Conflict:
                await self._require_running(container)
                if self._parts.clock.monotonic() >= deadline:
                    raise
            await asyncio.sleep(4 * POLL_SECONDS)

    @contextlib.asynccontextmanager
    async def _running(self) -> AsyncIterator[tuple[Container, dict[str, Path]]]:
        """Provide a running container, and the directories of its scratch volumes by the sources that they replace."""
        self._meter.begin("starting the image")
        engine, config = self._engine, await self._task_config()
        originals = {each.name: Path(each.mountpoint) for each in engine.volumes.local() if not each.options}
        binds = {
            each.source: Path(engine.source_on_host(each.source)) for each in config.mounts if each.type in ("", "bind")
        }
        files = await asyncio.to_thread(lambda: [source for source, path in binds.items() if path.is_file()])
        names = {source: secrets.token_hex(32) for source in sources_to_replace(config, files, originals)}
        if unused := sorted(self.directories.keys() - names.keys()):
            raise Conflict(f"the service doesn't write to {unused[0]}")
        name = f"{self._service.revision.spec.name}-trial-{secrets.token_hex(4)}"
        spec = self._service.revision.spec
        own_names = sorted({spec.name, *(alias for each in spec.task_template.networks for alias in each.aliases)})
        self._places.trial_names.add(name)
        try:
            container = await uninterrupted(engine.create(isolated(config, name, names, own_names)))
            scratch = {source: Path((await engine.volumes.get(each)).mountpoint) for source, each in names.items()}
            await uninterrupted(in_own_thread(self._fill, config, scratch, originals | binds))
            yield await engine.start(container.id), scratch
        finally:
            self._places.trial_names.discard(name)
            with contextlib.suppress(NotFound):
                await uninterrupted(engine.remove(name, force=True))

    async def _task_config(self) -> ContainerConfig:
        parts, service = self._parts, self._service
        payloads = Payloads(
            secrets={each.id: each for each in service.secrets}, configs={each.id: each for each in service.configs}
        )
        image_id = await parts.images.find(service.revision, service.task)
        config = container_config(service.task, service.revision, parts.node_id, parts.description, image_id, payloads)
        mounts = (replace(each, source=str(self.files.get(each.source, each.source))) for each in config.mounts)
        return replace(config, mounts=tuple(mounts))

    def _fill(self, config: ContainerConfig, scratch: Mapping[str, Path], originals: Mapping[str, Path]) -> None:
        """Move the data into the scratch volumes. Empty ones get the owner and mode of their originals. Blocking."""
        for source, path in scratch.items():
            if (directory := self.directories.pop(source, None)) is not None:
                if not stat.S_ISDIR(directory.lstat().st_mode):
                    raise Conflict(f"the snapshot of {source} is not that of a volume")
                remove_tree(path)
                directory.rename(path)
                continue
            options = (each.volume_options for each in config.mounts if each.source == source)
            for subpath in {"", *(each.subpath for each in options if each is not None)}:
                (path / subpath).mkdir(parents=True, exist_ok=True)
                with contextlib.suppress(KeyError, FileNotFoundError):
                    status = (originals[source] / subpath).stat()
                    os.chown(path / subpath, status.st_uid, status.st_gid)
                    (path / subpath).chmod(stat.S_IMODE(status.st_mode))

    async def _await_readiness(self, container: Container, empty: Mapping[str, Path], *, needs_health: bool) -> None:
        """Wait until the container is as ready as it will get. Its health check may need a network, or the data.

        While it writes to the directories that were `empty`, it is taken to be setting up its database.
        """
        self._meter.begin("waiting for the service to be ready")
        try:
            async with asyncio.timeout(MAX_HEALTH_SECONDS):
                health = await self._engine.wait_for_health(container.id, _JUDGED)
        except TimeoutError:
            raise Conflict(f"the service has not become healthy within {MAX_HEALTH_SECONDS / 60:g} minutes") from None
        await self._require_running(container)
        if health is not None and needs_health:
            if health.status == HealthStatus.UNHEALTHY:
                output = "".join(each.output for each in health.log[-1:])
                raise Conflict(f"the service is unhealthy on the restored data: {one_line(output.encode())}")
            return
        has_ports = bool(self._engine.images.of_container(container.image_id).exposed_ports)
        seconds = LISTEN_SECONDS if has_ports else UNDECLARED_LISTEN_SECONDS if health is None else 0.0
        now, listens = self._parts.clock.monotonic, False
        deadline, last_deadline, written = now() + seconds, now() + LISTEN_SECONDS, dict.fromkeys(empty, 0)
        while not listens and now() < min(deadline, last_deadline):
            if written != (written := await in_own_thread(_fingerprints, empty)):
                deadline = now() + seconds
            listens = await asyncio.to_thread(_listens, container.state.pid)
            # also after it has begun to listen, which many servers do before they read their data
            await asyncio.sleep(POLL_SECONDS * (4 if listens else 1))
            await self._require_running(container)

    async def _require_running(self, container: Container) -> None:
        if self._engine.get(container.id).state.status != RunStatus.RUNNING:
            code = (await self._engine.wait(container.id)).code
            lines = [line.data async for line in self._engine.streams.logs(container.id, LogOptions(tail=LOG_LINES))]
            raise Conflict(f"the service's container exited with code {code}: {one_line(b''.join(lines))}")


async def remove_abandoned_trials(engine: RuncEngine, places: StagedCopies) -> None:
    """Remove the containers that an earlier daemon has left, with their scratch volumes."""
    for container in engine.list():
        config = container.config
        is_trial = (
            TRIAL_LABEL in config.labels and config.kind is ContainerKind.TASK and TASK_ID_LABEL not in config.labels
        )
        if is_trial and config.name not in places.trial_names:
            # the next sweep tries again
            with contextlib.suppress(ShoalError):
                await engine.remove(container.id, force=True)


def _listens(pid: int) -> bool:
    """Whether something listens for other hosts on a TCP port in a process's network namespace. Blocking."""
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            rows = map(str.split, Path(f"/proc/{pid}/net/{table}").read_text().splitlines())
            if any(row[3] == _TCP_LISTEN and not _is_loopback(row[1].partition(":")[0]) for row in rows):
                return True
    return False


def _is_loopback(digits: str) -> bool:
    """The kernel prints an address as numbers of 32 bits, in the byte order of the host."""
    words = (int(digits[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(words))
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback


def _fingerprints(directories: Mapping[str, Path]) -> dict[str, int]:
    """Return for each tree a number that changes when a file in it is written. Blocking."""
    found = {}
    for source, directory in directories.items():
        with walk_path(directory) as entries:
            files = (entry.status for entry in entries if stat.S_ISREG(entry.status.st_mode))
            found[source] = sum(hash((each.st_ino, each.st_size, each.st_ctime_ns)) for each in files)
    return found
