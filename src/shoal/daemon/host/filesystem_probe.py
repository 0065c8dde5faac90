"""Tests one filesystem again and again, in a thread that may hang with it."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import time
from collections import deque
from pathlib import Path

from shoal.lib.disk.write_probe import write_error
from shoal.lib.disk_space import MIN_FREE_BYTES, cause_and_remedy, shortage
from shoal.lib.threads import in_own_thread
from shoal.model.monitoring import DiskFault

WRITE_EVERY_SECONDS = 9.0
# counted in checks, so that a pause of the whole host is no stall of its disk
STALLED_CHECKS = 5
SLOW_SECONDS = 1.0
# so many flushes in a row make a disk slow, or quick again
FLUSHES_IN_A_ROW = 3
MIN_FREE_SHARE = 0.02
_ASK_PROVIDER = "see the kernel's log and what else uses the disk, or ask the host's provider"


class FilesystemProbe:
    """`is_own`: `place` is a directory of Shoal, and not one that a user has mounted into a container."""

    def __init__(self, place: Path, is_own: bool) -> None:
        self._place = place
        self._is_own = is_own
        self._test: asyncio.Task[None] | None = None
        self._missed_checks = 0
        # since the test began; it stops growing with the fault, which would otherwise be stored again and again
        self._tested_at_ns = self._hung_ns = 0
        self._written_at = -math.inf
        self._were_slow = deque([False], maxlen=FLUSHES_IN_A_ROW)
        self._is_slow = False
        self._should_be_writable = is_own
        self._refusal: DiskFault | None = None

    @property
    def fault(self) -> DiskFault | None:
        if self._missed_checks >= STALLED_CHECKS:
            text = f"the filesystem of {self._place} has stalled or is frozen: a write doesn't end"
            return DiskFault(text=text, remedy=_ASK_PROVIDER, stalls_node=self._is_own, lasted_ns=self._hung_ns)
        if self._refusal is None and self._is_slow:
            text = f"the filesystem of {self._place} takes over {SLOW_SECONDS:g} s to flush a block"
            return DiskFault(text=text, remedy=_ASK_PROVIDER, is_risk=True)
        return self._refusal

    def check(self, must_write: bool) -> asyncio.Task[None]:
        """Begin a test unless the last one still hangs, and return it."""
        if self._test is None or self._test.done():
            self._test = asyncio.create_task(self._run(must_write), name="disk probe")
            self._tested_at_ns = time.monotonic_ns()
        else:
            self._missed_checks += 1
            if self._missed_checks == STALLED_CHECKS:
                self._hung_ns = time.monotonic_ns() - self._tested_at_ns
        return self._test

    async def _run(self, must_write: bool) -> None:
        self._refusal = await in_own_thread(self._find_refusal, must_write or self._refusal is not None)
        self._missed_checks = 0

    def _find_refusal(self, must_write: bool) -> DiskFault | None:
        number, lacks_inodes = 0, False
        # if this fails, the write says why
        with contextlib.suppress(OSError):
            found = os.statvfs(self._place)
            number = shortage(str(self._place), self._min_free_bytes(found.f_blocks * found.f_frsize))
            lacks_inodes = found.f_files > 0 and not found.f_ffree
        # users also mount what was never meant to be written to
        self._should_be_writable = self._should_be_writable or number != errno.EROFS
        if not number and (must_write or time.monotonic() - self._written_at >= WRITE_EVERY_SECONDS):
            number = self._write()
        if not number or not self._should_be_writable:
            return None
        text, remedy = cause_and_remedy(str(self._place), number)
        text += " (it has no inodes left)" if lacks_inodes else ""
        return DiskFault(text=text, remedy=remedy, lacks_space=number in (errno.ENOSPC, errno.EDQUOT))

    def _min_free_bytes(self, size_bytes: int) -> int:
        """A user's filesystem, such as a tmpfs for sockets, may be smaller than the reserve that Shoal's own need."""
        return MIN_FREE_BYTES if self._is_own else min(MIN_FREE_BYTES, int(size_bytes * MIN_FREE_SHARE))

    def _write(self) -> int:
        self._written_at = time.monotonic()
        number = write_error(self._place, is_own=self._is_own)
        self._were_slow.append(time.monotonic() - self._written_at > SLOW_SECONDS)
        self._is_slow = any(self._were_slow) if self._is_slow else all(self._were_slow)
        return number
