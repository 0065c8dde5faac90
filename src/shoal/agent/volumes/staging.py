"""Tracks which staging directories are in use, and removes the others."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import structlog

from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.pool.making_way import make_way
from shoal.engine.volumes.transfer.staging import SPARE_BYTES, StagingArea
from shoal.errors import Conflict
from shoal.language.texts import size_text
from shoal.lib.clock import Clock
from shoal.lib.threads import in_own_thread, uninterrupted

_log = structlog.get_logger(__name__)
# less than a copy must leave at its start, so that one which just fits isn't given up
LAST_BYTES = SPARE_BYTES * 3 // 4
WATCH_SECONDS = 0.1


class StagedCopies:
    """The directories of this daemon's moves and backups. `trial_names`: its containers on scratch data."""

    def __init__(self, root: Path, pool: PoolPlaces, clock: Clock) -> None:
        self.staging_area = StagingArea(root, pool)
        self._clock = clock
        self._of_moves: dict[str, Path] = {}
        self._of_backups: set[Path] = set()
        self.trial_names: set[str] = set()
        self._reserved_bytes = 0
        self._released = asyncio.Event()

    def of_move(self, move_id: str) -> Path:
        """Return the place for a move's copies, a new one if it has none."""
        if move_id not in self._of_moves:
            self._of_moves[move_id] = self.staging_area.new_place()
        return self._of_moves[move_id]

    def has_move(self, move_id: str) -> bool:
        return move_id in self._of_moves

    async def release(self, move_id: str) -> None:
        """Remove what is left of a move's copies."""
        if (place := self._of_moves.pop(move_id, None)) is not None:
            await self._remove(place)

    @contextlib.asynccontextmanager
    async def for_backup(self) -> AsyncIterator[Path]:
        """Provide a place for the time of a block."""
        self._of_backups.add(place := self.staging_area.new_place())
        try:
            yield place
        finally:
            self._of_backups.discard(place)
            await uninterrupted(self._remove(place))

    @contextlib.asynccontextmanager
    async def reserving(self, size_bytes: int, otherwise: str) -> AsyncIterator[None]:
        """Reserve space for a copy, after those beside which it may not fit. Raises like `StagingArea.check_space`."""
        while self._reserved_bytes and self._reserved_bytes + size_bytes + SPARE_BYTES > self.staging_area.free_bytes():
            await self._released.wait()
        self.staging_area.check_space(size_bytes, otherwise)
        self._reserved_bytes += size_bytes
        try:
            async with self.sparing_disk(otherwise):
                yield
        finally:
            self._reserved_bytes -= size_bytes
            self._released.set()
            self._released = asyncio.Event()

    @contextlib.asynccontextmanager
    async def sparing_disk(self, otherwise: str) -> AsyncIterator[None]:
        """Interrupt a copy with Conflict before it fills the disk: its source may grow, and services write too."""
        await make_way(self.staging_area.pool)
        limit = asyncio.timeout(None)

        async def watch() -> None:
            while self.staging_area.writable_bytes() >= LAST_BYTES:  # noqa: ASYNC110 - no event tells it
                await asyncio.sleep(WATCH_SECONDS)
            limit.reschedule(0)

        try:
            async with limit:
                watching = asyncio.create_task(watch(), name="space for a copy")
                try:
                    yield
                finally:
                    watching.cancel()
        except TimeoutError:
            if not limit.expired():
                raise
            raise Conflict(
                f"too little space on {socket.gethostname()}: the copy was given up when "
                f"{self.staging_area.root.parent} had only {size_text(LAST_BYTES)} left: free some{otherwise}"
            ) from None

    async def sweep(self) -> None:
        """Remove what an earlier daemon has left unfinished, and old copies whose day is over."""
        for place in set(self.staging_area.unfinished()) - {*self._of_moves.values(), *self._of_backups}:
            await self._remove(place)
        try:
            await in_own_thread(self.staging_area.remove_expired, self._clock.now_ns())
        except OSError as error:
            _log.warning("cannot remove the old copy of a volume", reason=str(error))

    async def scratch(self) -> Path:
        """Return the directory for restic's own files."""
        return await asyncio.to_thread(self.staging_area.part, "restic")

    async def _remove(self, place: Path) -> None:
        try:
            await in_own_thread(self.staging_area.remove, place)
        except OSError as error:
            # the next sweep tries again
            _log.warning("cannot remove an unfinished copy", path=str(place), reason=str(error))
