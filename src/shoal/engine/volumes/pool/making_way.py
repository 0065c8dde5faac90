"""For whoever is about to write much to the host's disk. A node without a pool loads nothing else of this package."""

from __future__ import annotations

import structlog

from shoal.engine.pool_places import PoolPlaces
from shoal.errors import ShoalError
from shoal.lib.threads import in_own_thread

_log = structlog.get_logger(__name__)


async def make_way(places: PoolPlaces) -> None:
    """Return once the host has its reserve, which lasts until the pool's watch has followed the writes."""
    if not places.exists:
        return
    from shoal.engine.volumes.pool.pool_file import PoolFile

    try:
        await in_own_thread(PoolFile(places).return_reserve)
    except (ShoalError, OSError) as error:
        _log.warning("the pool can't shrink yet", reason=str(error))
