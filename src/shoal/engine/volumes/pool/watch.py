"""Keeps the pool mounted and at its size, also on a node that has no leader or has left its swarm."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import structlog

from shoal.core.data.standby.space import (
    MIN_PAUSE_SECONDS,
    PoolSpace,
    excess_bytes,
    growth_bytes,
    pause_seconds,
    snapshots_to_give_up,
)
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.pool.freeze_order import FreezeOrder
from shoal.engine.volumes.pool.pool_file import PoolFile
from shoal.engine.volumes.pool.snapshots import PoolSnapshots
from shoal.errors import Conflict, ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import in_own_thread
from shoal.model.volumes.standby import PoolSnapshot

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 5.0
# an attempt to shrink may move a gigabyte in vain
FIRST_SHRINK_RETRY_SECONDS, MAX_SHRINK_RETRY_SECONDS = 0.5, 600.0
# for a snapshot's readers to end
MAX_READING_SECONDS = 5.0
# each look reads all mounts, and a start of many containers makes many
ORDER_PAUSE_SECONDS, ORDER_WAIT_SECONDS = 0.1, 2.0
_watched: set[Path] = set()


async def watch_pool(places: PoolPlaces) -> None:
    """Return when the pool is gone, or at once if it is being watched already."""
    if places.root in _watched:
        return
    _watched.add(places.root)
    try:
        await _Watch(places).run()
    finally:
        _watched.discard(places.root)


@contextlib.asynccontextmanager
async def giving_way(file: PoolFile) -> AsyncIterator[None]:
    """Interrupt the reader of a snapshot with Conflict when tasks need the space that it pins."""
    refusal = Conflict(f"the disk of {socket.gethostname()} is too full for a snapshot: free some space")
    first = await in_own_thread(file.space)
    if not first.has_room_for_snapshot:
        raise refusal
    limit = asyncio.timeout(None)

    async def watch(space: PoolSpace) -> None:
        with contextlib.suppress(ShoalError, OSError):
            while not space.is_running_out:
                await asyncio.sleep(pause_seconds(space))
                space = await in_own_thread(file.space)
            limit.reschedule(0)

    try:
        async with limit:
            watching = asyncio.create_task(watch(first), name="space for a snapshot")
            try:
                yield
            finally:
                watching.cancel()
    except TimeoutError:
        if not limit.expired():
            raise
        raise refusal from None


class _Watch:
    """Whatever may take seconds has its own loop, so that the pool is measured and grows meanwhile."""

    def __init__(self, places: PoolPlaces) -> None:
        self._places = places
        self._file = PoolFile(places)
        self._snapshots = PoolSnapshots(places)
        self._is_taken_over = False
        self._order = FreezeOrder(places)
        self._lacks_space, self._is_tight = asyncio.Event(), asyncio.Event()
        self._has_excess, self._has_no_excess = asyncio.Event(), asyncio.Event()
        self._shrink_backoff = Backoff(FIRST_SHRINK_RETRY_SECONDS, MAX_SHRINK_RETRY_SECONDS)

    async def run(self) -> None:
        steps = (self._measure, self._grow, self._shrink, self._give_up_snapshots, self._keep_order)
        loops = [asyncio.create_task(self._repeat(step), name="watch of the pool") for step in steps]
        try:
            ended, _ = await asyncio.wait(loops, return_when=asyncio.FIRST_COMPLETED)
            ended.pop().result()
        finally:
            await cancel_and_wait(*loops)
            self._order.close()

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while self._places.exists:
            try:
                await step()
            except (ShoalError, OSError) as error:
                # a pool that has just been removed is no fault
                if await in_own_thread(self._file.is_kept):
                    _log.error("cannot look after the pool", reason=str(error))
                    await asyncio.sleep(RETRY_SECONDS)

    async def _measure(self) -> None:
        space = await in_own_thread(self._space)
        has_excess = bool(excess_bytes(space))
        _set(self._has_excess, has_excess)
        _set(self._has_no_excess, not has_excess)
        _set(self._lacks_space, bool(growth_bytes(space)))
        _set(self._is_tight, space.is_tight or space.is_running_out)
        await asyncio.sleep(pause_seconds(space))

    def _space(self) -> PoolSpace:
        if not self._places.is_mounted:
            self._file.open()
        if not self._is_taken_over and self._places.is_mounted:
            # only once: a pool that refuses this must still grow
            self._is_taken_over = True
            self._file.take_over()
        return self._file.space()

    async def _grow(self) -> None:
        await _next(self._lacks_space)
        await in_own_thread(self._file.take_share)

    async def _give_up_snapshots(self) -> None:
        await _next(self._is_tight)
        await in_own_thread(self._give_up_next)

    def _give_up_next(self) -> None:
        snapshots = snapshots_to_give_up(self._file.space(), self._snapshots.list())
        for snapshot in snapshots:
            _log.warning("removing a snapshot, since the disk is nearly full", id=snapshot.id, stack=snapshot.stack)
            self._remove(snapshot)
        if snapshots:
            self._snapshots.reclaim()

    def _remove(self, snapshot: PoolSnapshot) -> None:
        """The kernel refuses while it is being sent, which ends by `giving_way`. Otherwise, tidying removes it."""
        deadline_seconds = time.monotonic() + MAX_READING_SECONDS
        while time.monotonic() < deadline_seconds:
            with contextlib.suppress(Conflict):
                self._snapshots.remove(snapshot)
                return
            time.sleep(MIN_PAUSE_SECONDS)

    async def _shrink(self) -> None:
        await _next(self._has_excess)
        try:
            has_advanced = await in_own_thread(self._file.give_back)
        except Conflict as error:
            # btrfs may lack the room to move data, and before Linux 5.17 it refuses while a snapshot is being sent
            _log.warning("the pool can't shrink yet", reason=error.message)
            has_advanced = False
        if has_advanced:
            self._shrink_backoff.reset()
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._shrink_backoff.next_delay_seconds()):
                await self._has_no_excess.wait()

    async def _keep_order(self) -> None:
        await in_own_thread(self._order.keep, ORDER_WAIT_SECONDS)
        await asyncio.sleep(ORDER_PAUSE_SECONDS)


async def _next(event: asyncio.Event) -> None:
    await event.wait()
    event.clear()


def _set(event: asyncio.Event, is_set: bool) -> None:
    if is_set:
        event.set()
    else:
        event.clear()
