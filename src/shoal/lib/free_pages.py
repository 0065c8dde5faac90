"""Has the C library keep freed pages while much data passes through the process.

Each piece goes through several buffers of a megabyte. glibc returns those to the kernel as soon as a few are free, and
the faults that bring them back take more time than encrypting the data.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

_TRIM_THRESHOLD, _MMAP_THRESHOLD = -1, -3
KEPT_BYTES = 16 << 20
# Once they are set, glibc no longer adapts its thresholds. It would have reached about these by itself.
LARGEST_REUSED_BYTES, USUALLY_KEPT_BYTES = 2 << 20, 2 << 20


class _FreePages:
    def __init__(self) -> None:
        self._users = 0

    @contextlib.contextmanager
    def kept(self) -> Iterator[None]:
        """Keep them until the last of these blocks has ended. For the event loop's thread."""
        self._users += 1
        _keep(KEPT_BYTES)
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                _keep(USUALLY_KEPT_BYTES)


def _keep(size_bytes: int) -> None:
    import ctypes

    # only glibc has this function
    if (set_option := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        set_option(_MMAP_THRESHOLD, LARGEST_REUSED_BYTES)
        set_option(_TRIM_THRESHOLD, size_bytes)


FREE_PAGES = _FreePages()
