"""Watches the anonymous volumes of a task that are expected to stay empty. While they do, they are no risk."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Mapping

from shoal.engine.protocol import Engine

LOOK_PERIOD_SECONDS = 5.0


async def watch_unused(engine: Engine, volumes: Mapping[str, str]) -> AsyncIterator[tuple[str, ...]]:
    """Yield the mount points of those that have never been seen with data, until none is left."""
    directories = {each.name: each.mountpoint for each in engine.volumes.local()}
    unused = [target for target, name in sorted(volumes.items()) if name in directories]
    while unused:
        unused = [each for each in unused if not await asyncio.to_thread(_has_data, directories[volumes[each]])]
        yield tuple(unused)
        await asyncio.sleep(LOOK_PERIOD_SECONDS)


def _has_data(directory: str) -> bool:
    # PostgreSQL's volume is also the home of its user, where psql and bash keep their history
    return any(not name.endswith("_history") for _, _, names in os.walk(directory) for name in names)
