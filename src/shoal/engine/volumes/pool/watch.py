"""Keeps the pool mounted and its headroom free, also on a node that has no leader or has left its swarm."""

from __future__ import annotations

import asyncio

import structlog

from shoal.core.standby.space import snapshots_to_give_up
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.pool.pool_file import PoolFile
from shoal.engine.volumes.pool.snapshots import PoolSnapshots
from shoal.errors import ShoalError
from shoal.lib.threads import in_own_thread

_log = structlog.get_logger(__name__)

# the headroom lasts this long for writers with 4 GB/s
CHECK_SECONDS = 0.5
RETRY_SECONDS = 5.0


async def watch_pool(places: PoolPlaces) -> None:
    """Return when the pool is gone."""
    while places.exists:
        try:
            await in_own_thread(_check, places)
        except (ShoalError, OSError) as error:
            # a pool that has just been removed is no fault
            if places.exists:
                _log.error("cannot look after the pool", reason=str(error))
                await asyncio.sleep(RETRY_SECONDS)
        await asyncio.sleep(CHECK_SECONDS)


def _check(places: PoolPlaces) -> None:
    file, snapshots = PoolFile(places), PoolSnapshots(places)
    if not places.is_mounted:
        file.open()
    space = file.grow()
    if space.is_tight:
        for snapshot in snapshots_to_give_up(space, snapshots.list()):
            _log.warning("removing a snapshot, since the pool can't grow", id=snapshot.id, stack=snapshot.stack)
            snapshots.remove(snapshot)
