"""Decides when a pool grows, and what it gives up when it can't.

A snapshot pins the old content of each overwritten block, so without care it could fill the pool for the very database
that it protects. The pool therefore grows first. If the host has no more room, old snapshots go, then the pool stops
taking copies, and last of all it gives up the snapshots from which it sends its own.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from shoal.model.volumes.standby import PoolSnapshot

_MIB = 1 << 20
MIN_POOL_BYTES = 1024 * _MIB
# Counted in space that belongs to no chunk yet, since only that can hold both data and metadata.
HEADROOM_BYTES = 2048 * _MIB
GROWTH_STEP_BYTES = 512 * _MIB
MIN_GROWTH_BYTES = 16 * _MIB
# for Raft's log, images and containers
HOST_RESERVE_BYTES = 1024 * _MIB
TIGHT_BYTES, SHORT_BYTES, LAST_BYTES = 640 * _MIB, 512 * _MIB, 256 * _MIB


class PoolSpace(NamedTuple):
    """`free_bytes`: what files can still get. btrfs says 0 once it has no room for metadata."""

    unallocated_bytes: int
    free_bytes: int
    host_free_bytes: int

    @property
    def is_tight(self) -> bool:
        return self.free_bytes < TIGHT_BYTES

    @property
    def is_short(self) -> bool:
        """Whether the pool takes neither copies nor snapshots."""
        return self.free_bytes < SHORT_BYTES


def growth_bytes(space: PoolSpace, coming_bytes: int = 0) -> int:
    """Return by how much a pool grows now, so that it has its headroom after `coming_bytes` more."""
    lacking_bytes = HEADROOM_BYTES + coming_bytes - space.unallocated_bytes
    added_bytes = min(lacking_bytes + GROWTH_STEP_BYTES, space.host_free_bytes - HOST_RESERVE_BYTES)
    if lacking_bytes <= 0 or added_bytes < MIN_GROWTH_BYTES:
        return 0
    return added_bytes // _MIB * _MIB


def has_room(space: PoolSpace, coming_bytes: int) -> bool:
    possible_growth_bytes = max(0, space.host_free_bytes - HOST_RESERVE_BYTES)
    return space.free_bytes + possible_growth_bytes - coming_bytes >= SHORT_BYTES


def snapshots_to_give_up(space: PoolSpace, snapshots: Iterable[PoolSnapshot]) -> list[PoolSnapshot]:
    """The copies of other nodes stay: one may be all that is left of a host."""
    own = [snapshot for snapshot in snapshots if not snapshot.origin_id]
    if space.free_bytes < LAST_BYTES:
        return own
    return [snapshot for snapshot in own if snapshot.deployment] if space.is_tight else []
