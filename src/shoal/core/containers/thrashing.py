"""When a node ends a shortage of memory itself, and whom it kills. Pure.

The kernel only kills once it can free nothing. Until then it drops and rereads the pages of programs, which can stall
all containers for minutes.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.containers.oom_score import HOG_SHARE, expendable_uses
from shoal.core.containers.pressure import THRASHING_SHARE
from shoal.model.base import Struct
from shoal.model.containers.container import ContainerConfig

# Of the last ten seconds. On a fast disk, a program that does nothing but reread its pages reaches less than a fifth.
STALLED_SHARE = 0.1
# With more cached files than this, programs fit, and it is a database that reads more than the memory holds.
CACHE_SHARE, MAX_CACHE_BYTES = 0.05, 64 << 20


class MemoryReading(Struct):
    """Of all containers together. `stalled_share`: of the time in which a task waited for memory."""

    capacity_bytes: int
    used_bytes: int
    cached_bytes: int
    stalled_share: float


def is_thrashing(reading: MemoryReading) -> bool:
    is_full = reading.used_bytes >= reading.capacity_bytes * THRASHING_SHARE
    lacks_cache = reading.cached_bytes <= min(reading.capacity_bytes * CACHE_SHARE, MAX_CACHE_BYTES)
    return is_full and lacks_cache and reading.stalled_share >= STALLED_SHARE


def choose_victim(configs: Mapping[str, ContainerConfig], used_bytes: Mapping[str, int], capacity_bytes: int) -> str:
    """Return the largest of those that the kernel would kill first; empty if they all together use too little."""
    uses = expendable_uses(configs, used_bytes)
    return (
        max(uses, key=lambda name: uses[name], default="") if sum(uses.values()) >= capacity_bytes * HOG_SHARE else ""
    )
