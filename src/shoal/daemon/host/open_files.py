"""Counts the open files of this process, for `docker info`."""

from __future__ import annotations

import os
import time

# listing takes a millisecond with a thousand containers, and `docker info` is requested often
COUNT_SECONDS = 1.0


class OpenFiles:
    """Caches the count for `COUNT_SECONDS`."""

    def __init__(self) -> None:
        self._count = 0
        self._again_at = 0.0

    def count(self) -> int:
        """Return the number of open files, which may be slightly outdated."""
        now = time.monotonic()
        if now >= self._again_at:
            self._count = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
            self._again_at = now + COUNT_SECONDS
        return self._count
