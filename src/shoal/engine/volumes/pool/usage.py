"""Measures what takes a pool's space, by looking at each file. Blocking; raises Conflict and OSError."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from shoal.engine.pool_places import LIVE, PoolPlaces
from shoal.engine.volumes.pool.snapshots import PoolSnapshots
from shoal.engine.volumes.transfer.changes import usage_of
from shoal.lib.disk.btrfs import allocation_of


class PoolUsage(NamedTuple):
    """`snapshot_bytes`: the earlier contents of files, which snapshots hold, or extents that are partly in use."""

    size_bytes: int
    unused_bytes: int
    data_count: int
    data_bytes: int
    snapshot_count: int
    snapshot_bytes: int
    copy_count: int
    copy_bytes: int


def measure_pool(places: PoolPlaces) -> PoolUsage:
    snapshots, entries = PoolSnapshots(places), list(places.mount.glob(f"{LIVE}/*/*"))
    listed, allocation = snapshots.list(), allocation_of(places.mount)
    copies = [snapshots.path_of(each) for each in listed if each.origin_id]
    data_bytes, copy_bytes = size_of_trees(entries), size_of_trees(copies)
    return PoolUsage(
        size_bytes=allocation.size_bytes,
        unused_bytes=allocation.free_bytes,
        data_count=len(entries),
        data_bytes=data_bytes,
        snapshot_count=len(listed) - len(copies),
        # files that share their blocks count several times above
        snapshot_bytes=max(0, allocation.data_bytes - data_bytes - copy_bytes),
        copy_count=len(copies),
        copy_bytes=copy_bytes,
    )


def size_of_trees(directories: Iterable[Path]) -> int:
    total_bytes = 0
    for directory in directories:
        # the next round may have replaced a copy
        with contextlib.suppress(FileNotFoundError):
            total_bytes += usage_of(directory).size_bytes
    return total_bytes
