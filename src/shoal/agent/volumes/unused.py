"""Watches the anonymous volumes of a task that are expected to stay as they are. While they do, they are no risk."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

from shoal.core.containers.volume import accompanying_volumes, uncovering_volumes
from shoal.engine.protocol import Engine
from shoal.model.containers.container import ContainerConfig

LOOK_PERIOD_SECONDS = 5.0
# looking at the many files of node_modules may take no larger share of the time
LOOKING_SHARE = 0.01


async def watch_unused(engine: Engine, config: ContainerConfig) -> AsyncIterator[tuple[str, ...]]:
    """Yield the mount points of those that have never been seen with data of the task, until none is left."""
    local = {volume.name: volume for volume in engine.volumes.local()}
    checks: dict[str, Callable[[], bool]] = {}
    for target, name in accompanying_volumes(config).items():
        if name in local:
            checks[target] = partial(_has_data, local[name].mountpoint)
    for target, name in uncovering_volumes(config).items():
        if name in local:
            checks[target] = partial(has_changed_since, local[name].mountpoint, local[name].created_at_ns)
    unused, loop = sorted(checks), asyncio.get_running_loop()
    while unused:
        began_at = loop.time()
        unused = [target for target in unused if not await asyncio.to_thread(checks[target])]
        pause_seconds = max(LOOK_PERIOD_SECONDS, (loop.time() - began_at) / LOOKING_SHARE)
        yield tuple(unused)
        await asyncio.sleep(pause_seconds)


def has_changed_since(directory: str, since_ns: int) -> bool:
    """Whether anything was written to a volume. The copy of the image's files has kept their earlier times."""
    root = Path(directory)
    try:
        if any(path.lstat().st_mtime_ns >= since_ns for path in root.rglob("*")):
            return True
        # an empty volume has the time of its own creation
        return any(root.iterdir()) and root.stat().st_mtime_ns >= since_ns
    except OSError:
        return True


def _has_data(directory: str) -> bool:
    # PostgreSQL's volume is also the home of its user, where psql and bash keep their history
    return any(not name.endswith("_history") for _, _, names in os.walk(directory) for name in names)
