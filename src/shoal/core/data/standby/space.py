"""Decides how large a pool is, and what it gives up when its disk fills.

The pool and its host share all that is free on the disk, and each gets more of it as it uses its part up. So only the
sum says whether space is short. A snapshot pins the old content of each overwritten block, and could fill the disk for
the very database that it protects. Therefore the snapshots from before updates go first, then the pool stops taking
copies, and last of all it gives up the snapshots from which it sends its own.

Several pools on one disk, as in a lab, each end up with half of what the host has left.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from shoal.model.volumes.standby import PoolSnapshot

_MIB = 1 << 20
MIN_POOL_BYTES = 512 * _MIB
HEADROOM_BYTES = 2048 * _MIB
# for Raft's log, images and containers
HOST_RESERVE_BYTES = 1024 * _MIB
# what the pool leaves the host, and the host the pool, however urgently the other needs it
LAST_OF_HOST_BYTES, LAST_OF_POOL_BYTES = 256 * _MIB, 128 * _MIB
# Between its least and its most, a pool stays as it is: each change costs a commit.
LEAST_SHARE, MOST_SHARE = 0.30, 0.37
LEEWAY_BYTES = 128 * _MIB
MIN_STEP_BYTES = 16 * _MIB
# Only space that belongs to no chunk yet can hold metadata. These are shares of the free space.
LEAST_UNALLOCATED_SHARE, WANTED_UNALLOCATED_SHARE = 1 / 4, 1 / 3
# btrfs makes a chunk of data a tenth of its size, up to this, and must then still be able to make some for metadata
MAX_CHUNK_BYTES, CHUNKS_PER_POOL, METADATA_ROOM_BYTES = 1024 * _MIB, 10, 192 * _MIB
# A burst is first seen when it has only begun, so it is expected to go on this many times as long.
BURST_FACTOR = 8
TIGHT_BYTES, SHORT_BYTES, LAST_BYTES = 1024 * _MIB, 768 * _MIB, 512 * _MIB
# More than the fastest writers: a task overwrites its files at the speed of memory, and images are unpacked.
POOL_BYTES_A_SECOND, HOST_BYTES_A_SECOND = 8192 * _MIB, 2048 * _MIB
MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.05, 0.5


class Content(Enum):
    NOTHING = auto()
    ONLY_COPIES = auto()
    DATA = auto()


class PoolSpace(NamedTuple):
    """A pool at one moment.

    Attributes:
        free_bytes: what files can still get.
        unallocated_bytes: the part of that which belongs to no chunk.
        burst_bytes: how much the pool has filled in the last few seconds.
        peak_bytes: the largest such burst of late. The next one may follow, and a pool can't grow while it shrinks.
        promised_bytes: what a copy has yet to write to the host. The pool has no share of that.
    """

    size_bytes: int
    free_bytes: int
    unallocated_bytes: int
    host_free_bytes: int
    content: Content = Content.DATA
    burst_bytes: int = 0
    peak_bytes: int = 0
    promised_bytes: int = 0

    @property
    def all_free_bytes(self) -> int:
        return self.free_bytes + self.host_free_bytes

    @property
    def is_tight(self) -> bool:
        """Whether the snapshots from before updates must go."""
        return self.all_free_bytes < TIGHT_BYTES

    @property
    def is_short(self) -> bool:
        """Whether the pool takes neither copies nor snapshots."""
        return self.all_free_bytes < SHORT_BYTES

    @property
    def is_running_out(self) -> bool:
        """Whether all of the node's own snapshots must go, even those that are being read."""
        # the burst may come once more while btrfs frees their space
        return self.all_free_bytes - min(self.burst_bytes, HEADROOM_BYTES) < LAST_BYTES

    @property
    def has_room_for_snapshot(self) -> bool:
        """Whether a new one would outlast the next burst."""
        return not self.is_short and not self._replace(burst_bytes=self.peak_bytes).is_running_out

    def with_burst_of_at_most(self, limit_bytes: int | None) -> PoolSpace:
        return self if limit_bytes is None else self._replace(burst_bytes=min(self.burst_bytes, limit_bytes))

    def grown_by(self, added_bytes: int) -> PoolSpace:
        return self._replace(
            size_bytes=self.size_bytes + added_bytes,
            free_bytes=self.free_bytes + added_bytes,
            unallocated_bytes=self.unallocated_bytes + added_bytes,
            host_free_bytes=self.host_free_bytes - added_bytes,
        )


class Promise(NamedTuple):
    """Space on the host for copies that are under way. `left_bytes`: what will be free on the disk after them."""

    size_bytes: int = 0
    left_bytes: int = 0

    def increased_by(self, size_bytes: int, space: PoolSpace) -> Promise:
        left_bytes = space.all_free_bytes - space.promised_bytes - size_bytes
        # copies that don't fit are given up, and the tasks must be able to write until then
        return Promise(self.size_bytes + size_bytes, max(left_bytes, LAST_BYTES))

    def applied_to(self, space: PoolSpace) -> PoolSpace:
        """Whatever fills the disk counts against the promise, so the tasks keep their share as they write."""
        unwritten_bytes = max(0, space.all_free_bytes - self.left_bytes)
        return space._replace(promised_bytes=min(unwritten_bytes, self.size_bytes))


class Share(NamedTuple):
    """How much of the free space belongs in the pool."""

    least_bytes: int
    most_bytes: int

    @property
    def wanted_bytes(self) -> int:
        return (self.least_bytes + self.most_bytes) // 2


def share_of(space: PoolSpace) -> Share:
    all_bytes = space.all_free_bytes - space.promised_bytes
    thirds = Share(int(all_bytes * LEAST_SHARE), int(all_bytes * MOST_SHARE))
    if space.content == Content.NOTHING:
        return Share(0, MIN_POOL_BYTES)
    if space.content == Content.ONLY_COPIES:
        thirds = Share(min(thirds.least_bytes, HEADROOM_BYTES), min(thirds.most_bytes, HEADROOM_BYTES))
    beyond_reserve_bytes = all_bytes - HOST_RESERVE_BYTES
    headroom_bytes = min(HEADROOM_BYTES, beyond_reserve_bytes - LEEWAY_BYTES)
    for_burst_bytes = min(space.peak_bytes * BURST_FACTOR, HEADROOM_BYTES, all_bytes - LAST_OF_HOST_BYTES)
    least_bytes = max(thirds.least_bytes, headroom_bytes, for_burst_bytes)
    return Share(least_bytes, max(thirds.most_bytes, least_bytes + LEEWAY_BYTES))


def growth_bytes(space: PoolSpace, *, has_begun: bool = False) -> int:
    """Return by how much a pool grows now. `has_begun`: it is growing, and goes on to the middle of its share."""
    share = share_of(space)
    lacks_space = space.free_bytes < share.least_bytes
    lacks_chunks = space.unallocated_bytes < share.least_bytes * LEAST_UNALLOCATED_SHARE
    if not (lacks_space or lacks_chunks or has_begun):
        return 0
    lacking_bytes = max(share.wanted_bytes - space.free_bytes, _wanted_unallocated(share) - space.unallocated_bytes)
    return _as_step(min(lacking_bytes, space.host_free_bytes - LAST_OF_HOST_BYTES))


def excess_bytes(space: PoolSpace) -> int:
    """Return what a pool owes its host."""
    share = share_of(space)
    if space.free_bytes <= share.most_bytes:
        return 0
    return _as_step(min(space.free_bytes - share.wanted_bytes, spare_bytes(space.size_bytes, space.free_bytes)))


def shrinkage_bytes(space: PoolSpace, free_end_bytes: int) -> int:
    """Return by how much a pool shrinks now. The rest of its excess lies between data, which must be packed first.

    `free_end_bytes`: how much it can shrink without moving a chunk.
    """
    wanted_bytes = min(excess_bytes(space), space.unallocated_bytes - _wanted_unallocated(share_of(space)))
    safe_bytes = max(free_end_bytes, space.unallocated_bytes - room_to_move_bytes(space))
    return _as_step(min(wanted_bytes, safe_bytes))


def room_to_move_bytes(space: PoolSpace) -> int:
    """Return what must belong to no chunk while btrfs moves one.

    If it lacks room for metadata then, as it may with many snapshots, the whole pool becomes read-only. And if the move
    left too little, the pool would grow again at once.
    """
    chunk_bytes = min(MAX_CHUNK_BYTES, space.size_bytes // CHUNKS_PER_POOL)
    return chunk_bytes + max(METADATA_ROOM_BYTES, int(share_of(space).least_bytes * LEAST_UNALLOCATED_SHARE))


def _wanted_unallocated(share: Share) -> int:
    return int(share.wanted_bytes * WANTED_UNALLOCATED_SHARE)


def _as_step(size_bytes: int) -> int:
    return size_bytes // _MIB * _MIB if size_bytes >= MIN_STEP_BYTES else 0


def pause_seconds(space: PoolSpace) -> float:
    """Return when to look again, so that no writer uses up what the pool or the host has before."""
    lasting_seconds = [MAX_PAUSE_SECONDS, space.host_free_bytes / HOST_BYTES_A_SECOND]
    if space.content == Content.DATA:
        lasting_seconds.append(space.free_bytes / POOL_BYTES_A_SECOND)
    return max(min(lasting_seconds), MIN_PAUSE_SECONDS)


def spare_bytes(size_bytes: int, free_bytes: int) -> int:
    """Return what a pool gives back in the end, if its host goes on writing."""
    return max(0, min(free_bytes - LAST_OF_POOL_BYTES, size_bytes - MIN_POOL_BYTES))


def room_to_leave_bytes(space: PoolSpace, deleted_bytes: int) -> int:
    """Return what data can get on the host, once snapshots and copies of `deleted_bytes` are gone."""
    return space.host_free_bytes + spare_bytes(space.size_bytes, space.free_bytes + deleted_bytes)


def has_room(space: PoolSpace, coming_bytes: int) -> bool:
    return space.all_free_bytes - coming_bytes >= SHORT_BYTES


def snapshots_to_give_up(space: PoolSpace, snapshots: Iterable[PoolSnapshot]) -> list[PoolSnapshot]:
    """Return what goes next, of snapshots that are sorted by their age. Ask again once btrfs has freed its space.

    The copies of other nodes stay: one may be all that is left of a host.
    """
    own = [snapshot for snapshot in snapshots if not snapshot.origin_id]
    # a burst can't overwrite more of a snapshot than that has
    costly = [each for each in own if space.with_burst_of_at_most(each.data_bytes).is_running_out]
    if costly:
        return costly
    before_updates = [snapshot for snapshot in own if snapshot.deployment]
    return before_updates[:1] if space.is_tight else []
