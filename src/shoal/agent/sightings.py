"""Finds out what a volume or folder of this node holds (the decision: core/data/volumes/kinds.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from shoal.engine.protocol import StampDisk
from shoal.model.base import replace
from shoal.model.volumes.kinds import Sighting

# A lock lasts if it is there in all these samples. An upload holds its lock only while it is stored.
LOCK_SAMPLES = 10
LOCK_SAMPLE_PERIOD_SECONDS = 0.5


async def new_sighting(
    disk: StampDisk,
    source: str,
    mounted_at: Sequence[tuple[int, str]],
    known: Sighting,
    *,
    is_settled: bool,
    is_thorough: bool,
) -> Sighting:
    """`is_settled`: tasks have been writing there for long enough to have taken their locks. Raises OSError."""
    found = await disk.find_databases(source, mounted_at, known, is_thorough)
    if found.server_directory:
        return found
    directory = await disk.inspect(source, mounted_at, b"")
    found = replace(found, is_unwritten=bool(directory.inode) and not directory.has_entries and not directory.is_stub)
    locks = await disk.held_locks(mounted_at)
    if known.has_lasting_lock:
        return replace(found, has_lasting_lock=bool(locks) or not is_settled)
    for _ in range(LOCK_SAMPLES):
        if not locks:
            return found
        await asyncio.sleep(LOCK_SAMPLE_PERIOD_SECONDS)
        locks &= await disk.held_locks(mounted_at)
    return replace(found, has_lasting_lock=bool(locks))
