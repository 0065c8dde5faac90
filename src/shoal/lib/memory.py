"""Returns the memory of garbage to the system, in processes that run for months.

Python collects cycles after a number of allocations, whatever their size, and the oldest ones almost never. A closed
TLS connection is such a cycle: a few objects that hold hundreds of kilobytes. So the size of the process decides here.
"""

from __future__ import annotations

import asyncio
import gc
import os
import time
from collections.abc import Callable
from pathlib import Path

CHECK_SECONDS = 5.0
# relative, so that a process that really grows spends a bounded share of its time on collections
GROWTH_FACTOR = 1.04
# a collection holds up everything, for a second with thousands of connections; the next waits this many times as long
REST_FACTOR = 100


def resident_bytes() -> int:
    """Return the memory of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def release_garbage() -> float:
    """Collect all cycles, and have the C library hand back its free pages. Returns the seconds of the collection."""
    import ctypes

    begun = time.thread_time()
    gc.collect()
    seconds = time.thread_time() - begun
    # only glibc keeps them, and only glibc has this function
    if (trim := getattr(ctypes.CDLL(None), "malloc_trim", None)) is not None:
        await asyncio.to_thread(trim, 0)
    return seconds


async def release_garbage_on_growth(
    measure: Callable[[], int] = resident_bytes, check_seconds: float = CHECK_SECONDS, rest_factor: float = REST_FACTOR
) -> None:
    """Release garbage whenever the process has grown since the last time, until cancelled."""
    level = measure()
    while True:
        await asyncio.sleep(check_seconds)
        now = measure()
        if now > level * GROWTH_FACTOR:
            seconds = await release_garbage()
            level = measure()
            await asyncio.sleep(rest_factor * seconds)
        else:
            level = min(level, now)
