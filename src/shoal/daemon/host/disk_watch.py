"""Watches the filesystems of a daemon: reports full ones and their largest users, and restores the spare files."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import structlog

from shoal.engine.full_disk import largest_users
from shoal.lib.disk_space import explain, lacks_space, make_spares, refusal, shortage
from shoal.model.containers.container import Container
from shoal.model.status.diagnosis import CheckResult

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 5.0
# measuring all containers puts load on the disk
COUNT_SECONDS = 60.0


def size_text(size: int) -> str:
    """Format a size for people."""
    for unit in ("bytes", "KB", "MB", "GB"):
        if size < 1000:
            return f"{size} {unit}"
        size = round(size / 1000)
    return f"{size} TB"


def warning_of(root: Path, number: int, users: Iterable[tuple[str, int]]) -> str:
    """Return a warning about a filesystem that accepts no more writes, with the containers that use most of it."""
    named = ", ".join(f"{name} ({size_text(size)})" for name, size in users)
    return f"WARNING: {explain(str(root), number)}{f'; the largest users are the containers {named}' if named else ''}"


class DiskWatch:
    """Checks the filesystems periodically.

    Args:
        data_root, image_root, exec_root: the daemon's directories; other daemons may share the image root.
        containers: returns all containers.
        prune_logs: deletes old logs, and more of them if the disk is nearly full.
    """

    def __init__(
        self,
        data_root: Path,
        image_root: Path,
        exec_root: Path,
        containers: Callable[[], Iterable[Container]],
        prune_logs: Callable[[], None] = lambda: None,
    ) -> None:
        self._prune_logs = prune_logs
        self._data_root = data_root
        self._exec_root = exec_root
        self._roots = tuple(dict.fromkeys((data_root, image_root, exec_root)))
        self._containers = containers
        self._shortages: dict[Path, int] = {}
        self._users: tuple[tuple[str, int], ...] = ()
        self._counted_at = 0.0
        self._tests_writes = False

    def test_writes(self) -> None:
        """Test with real writes whether the disks work, until all do: a write has failed."""
        self._tests_writes = True

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings for `docker info`, one for each full filesystem."""
        return tuple(
            warning_of(root, number, self._users if root == self._data_root else ())
            for root, number in self._shortages.items()
        )

    def findings(self) -> tuple[CheckResult, ...]:
        """Return the findings for `shoal doctor`."""
        bad = tuple(
            CheckResult(check="disk", level="problem", text=text.removeprefix("WARNING: ")) for text in self.warnings
        )
        return bad or (CheckResult(check="disk", level="good", text="has room"),)

    async def run(self) -> None:
        """Check periodically until cancelled."""
        while True:
            await self.check()
            await asyncio.sleep(CHECK_SECONDS)

    async def check(self) -> None:
        """Check once."""
        found = await asyncio.to_thread(self._find_shortages)
        now = asyncio.get_running_loop().time()
        if self._data_root not in found:
            self._users = ()
        elif self._data_root not in self._shortages or now - self._counted_at > COUNT_SECONDS:
            self._users = await asyncio.to_thread(
                largest_users, self._data_root / "containers", tuple(self._containers())
            )
            self._counted_at = asyncio.get_running_loop().time()
        before, self._shortages = self._shortages, found
        for root in found.keys() - before.keys():
            text = warning_of(root, found[root], self._users if root == self._data_root else ())
            _log.error("filesystem accepts no more writes", reason=text.removeprefix("WARNING: "))
        for root in before.keys() - found.keys():
            _log.info("filesystem accepts writes again", root=str(root))

    def _find_shortages(self) -> dict[Path, int]:
        """Return full filesystems, each by one of its roots, with the error number; restore the others' spare files."""
        with contextlib.suppress(OSError):
            self._prune_logs()
        for root in (self._data_root, self._exec_root):
            # if this fails because the disk does, the checks below say so
            with contextlib.suppress(OSError):
                make_spares(str(root))
        found: dict[int, tuple[Path, int]] = {}
        for root in self._roots:
            number = refusal(str(root)) if self._tests_writes else shortage(str(root))
            if number:
                found.setdefault(root.stat().st_dev, (root, number))
        self._tests_writes = self._tests_writes and bool(found)
        return dict(found.values())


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
