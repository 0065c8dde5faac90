"""The one watcher of a node's filesystems: how full they are, and whether they take writes.

`docker info`, `shoal doctor` and the node's reports to the leader all ask it. It also restores the spare files.
"""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

import structlog

from shoal.core.containers.oom_score import data_mounts
from shoal.core.pruning.images import DiskUse
from shoal.daemon.host.filesystem_probe import FilesystemProbe
from shoal.engine.full_disk import largest_users
from shoal.engine.images.task_images import disk_use_of
from shoal.engine.pool_places import PoolPlaces
from shoal.lib.disk_space import lacks_space, make_spares, refusal
from shoal.lib.supervise import gather
from shoal.lib.threads import in_own_thread
from shoal.model.containers.container import Container, RunStatus
from shoal.model.monitoring import DiskFault
from shoal.model.status.diagnosis import CheckResult

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 5.0
# a test that takes longer counts in a later check
PROMPT_SECONDS = 0.5
# measuring all containers puts load on the disk
COUNT_SECONDS = 60.0
MAX_COUNTING_SECONDS = 20.0


def size_text(size: int) -> str:
    """Format a size for people."""
    for unit in ("bytes", "KB", "MB", "GB"):
        if size < 1000:
            return f"{size} {unit}"
        size = round(size / 1000)
    return f"{size} TB"


class DiskWatch:
    """Checks the filesystems periodically.

    Args:
        data_root, image_root, exec_root: the daemon's directories; other daemons may share the image root.
        containers: returns all containers.
        make_room: deletes old logs and build contexts, and more of them if the disk is nearly full.
        pool: the engine's, whose containers have to learn what is mounted.
    """

    def __init__(
        self,
        data_root: Path,
        image_root: Path,
        exec_root: Path,
        containers: Callable[[], Iterable[Container]],
        make_room: Callable[[], None] = lambda: None,
        pool: PoolPlaces | None = None,
    ) -> None:
        self._pool = pool or PoolPlaces(data_root)
        self._make_room = make_room
        self._data_root = data_root
        self._exec_root = exec_root
        self._image_root = image_root
        self._containers = containers
        self._probes = {data_root: FilesystemProbe(data_root, is_own=True)}
        self._faults: dict[Path, DiskFault] = {}
        self._users: tuple[tuple[str, int], ...] = ()
        self._counted_at = 0.0

    @property
    def fault(self) -> DiskFault | None:
        """The worst fault of any filesystem."""
        faults = self._faults.values()
        return min(faults, key=lambda each: (each.is_risk, each.lacks_space, not each.stalls_node), default=None)

    def uses(self) -> dict[str, DiskUse]:
        """Return how full the filesystems of the node's data, images and volumes are, each by one directory."""
        uses = {}
        for place in (self._image_root, self._data_root / "volumes", self._data_root):
            with contextlib.suppress(OSError):
                uses[place.stat().st_dev] = str(place), disk_use_of(str(place))
        return dict(uses.values())

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings for `docker info`, one for each filesystem that takes no writes."""
        return tuple(f"WARNING: {self._describe(place)}" for place, each in self._faults.items() if not each.is_risk)

    def findings(self) -> tuple[CheckResult, ...]:
        """Return the findings for `shoal doctor`."""
        bad = tuple(
            CheckResult(check="disk", level="note" if each.is_risk else "problem", text=self._describe(place))
            for place, each in self._faults.items()
        )
        return bad or (CheckResult(check="disk", level="good", text="has room"),)

    def _describe(self, place: Path) -> str:
        fault = self._faults[place]
        named = ", ".join(f"{name} ({size_text(size)})" for name, size in self._users if place == self._data_root)
        return f"{fault.text}: {fault.remedy}{f'; the largest users are the containers {named}' if named else ''}"

    async def start_up(self) -> None:
        """Do once what `run` repeats."""
        await self._tidy()
        await self._find_filesystems()
        await self.check()

    async def run(self) -> None:
        """Watch until cancelled. Whatever may hang with a disk has its own loop, so that the checks go on."""

        async def repeat(work: Callable[[], Awaitable[None]]) -> None:
            while True:
                await asyncio.sleep(CHECK_SECONDS)
                await work()

        await gather(repeat(self._tidy), repeat(self._find_filesystems), repeat(self.check), repeat(self._watch_pool))

    async def _watch_pool(self) -> None:
        places = self._pool
        if await in_own_thread(places.image.exists):
            from shoal.engine.volumes.pool.watch import watch_pool

            await watch_pool(places)

    async def check(self, must_write: bool = False) -> None:
        """Check once. `must_write`: even if the last test with a write was only a moment ago."""
        await asyncio.wait([probe.check(must_write) for probe in self._probes.values()], timeout=PROMPT_SECONDS)
        found = {place: fault for place, probe in self._probes.items() if (fault := probe.fault) is not None}
        await self._count_users(is_full=self._data_root in found and found[self._data_root].lacks_space)
        before, self._faults = self._faults, found
        for place in (place for place in found if found[place] != before.get(place)):
            if found[place].is_risk:
                _log.warning("filesystem is slow", reason=self._describe(place))
            else:
                _log.error("filesystem accepts no more writes", reason=self._describe(place))
        for place in before.keys() - found.keys():
            _log.info("filesystem accepts writes again", root=str(place))

    async def _count_users(self, is_full: bool) -> None:
        now = asyncio.get_running_loop().time()
        if not is_full:
            self._users = ()
        elif self._data_root not in self._faults or now - self._counted_at > COUNT_SECONDS:
            self._counted_at = now
            counting = in_own_thread(largest_users, self._data_root / "containers", tuple(self._containers()))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(MAX_COUNTING_SECONDS):
                    self._users = await counting

    async def _tidy(self) -> None:
        def tidy() -> None:
            # if these fail because the disk does, its probe says so
            with contextlib.suppress(OSError):
                self._make_room()
            for root in (self._data_root, self._exec_root):
                with contextlib.suppress(OSError):
                    make_spares(str(root))

        await in_own_thread(tidy)

    async def _find_filesystems(self) -> None:
        """Keep a probe for each filesystem that Shoal or a running container writes to."""
        volumes = self._data_root / "volumes"
        own = (self._data_root, self._image_root, self._exec_root, volumes)
        running = (each.config for each in self._containers() if each.state.status == RunStatus.RUNNING)
        sources = {(mount.type, mount.source) for config in running for mount in data_mounts(config.mounts)}
        mounted = sorted(volumes / source / "_data" if kind == "volume" else Path(source) for kind, source in sources)
        places = await in_own_thread(lambda: _one_per_filesystem((*own, *self._outside_subvolumes(mounted))))
        self._probes = {
            place: self._probes.get(place) or FilesystemProbe(place, is_own=place in own)
            for place in (self._data_root, *places)
        }

    def _outside_subvolumes(self, places: Sequence[Path]) -> list[Path]:
        """A test write beside pooled data would count as a change of it, and be sent to the standby node."""
        pool = PoolPlaces(self._data_root)
        if not pool.exists:
            return list(places)
        try:
            pooled = set(map(Path, pool.mounted()))
            real_places = {place: place.resolve() for place in places}
        except OSError:
            # the probe of the pool says why
            return [pool.mount]
        outside = (place for place, real in real_places.items() if pooled.isdisjoint((real, *real.parents)))
        return [pool.mount, *outside]


def _one_per_filesystem(places: Iterable[Path]) -> list[Path]:
    """Return the first directory of each filesystem, and those that can't even be looked at."""
    by_device: dict[int, Path] = {}
    failing = []
    for place in places:
        try:
            if place.is_dir():
                by_device.setdefault(place.stat().st_dev, place)
        except OSError:
            failing.append(place)
    return [*by_device.values(), *failing]


async def wait_until_writable(root: Path) -> None:
    """Wait until a filesystem accepts writes."""
    while True:
        if not await asyncio.to_thread(refusal, str(root)):
            return
        await asyncio.sleep(CHECK_SECONDS)


async def retry_when_writable(root: Path, work: Callable[[], Awaitable[None]]) -> None:
    """Retry `work`, which failed because of a full disk, whenever the disk accepts writes, until it succeeds."""
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        if await asyncio.to_thread(refusal, str(root)):
            continue
        try:
            await work()
        except Exception as error:
            if not is_full_disk_error(root, error):
                raise
        else:
            return


def is_full_disk_error(root: Path, error: BaseException) -> bool:
    """Return whether a full disk caused an error. SQLite reports this in various ways, so the disk is tested, too."""
    return isinstance(error, OSError | sqlite3.Error) and (lacks_space(error) or bool(refusal(str(root))))
