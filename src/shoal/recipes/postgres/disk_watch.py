"""Makes a primary whose disk takes no writes give way. Patroni's lock needs no disk, so it would keep that for ever."""

from __future__ import annotations

import contextlib
import os
import signal
import time

from shoal.recipes.postgres import patroni, volume
from shoal.recipes.postgres.serving import Serving

# Rounds are counted, not seconds, so a host that has paused doesn't take that for a stalled disk.
ROUND_SECONDS, MAX_ROUNDS_WITHOUT_WRITE = 1, 10
# This program may itself wait for a page of its code on that disk. The kernel's alarm then ends it, and Patroni too.
ALARM_SECONDS = 16
_BLOCK = bytes(4096)


class DiskWatch:
    """`keep_probing` and the rounds of `judge` each have a thread."""

    def __init__(self, serving: Serving) -> None:
        self._serving = serving
        self._rounds_without_write = 0

    def keep_probing(self) -> None:
        """It never returns, or the alarm would cut a slow shutdown short."""
        while True:
            with contextlib.suppress(OSError):
                self.probe()
            time.sleep(ROUND_SECONDS)

    def probe(self) -> None:
        """Write as a commit does: in place, which a full disk allows too."""
        if self._has_standbys():
            # before the write, since a stalled Patroni may deny it
            is_primary = patroni.passes("primary")
            descriptor = os.open(volume.VOLUME / "probe", os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                os.write(descriptor, _BLOCK)
                os.fdatasync(descriptor)
            finally:
                os.close(descriptor)
            signal.alarm(ALARM_SECONDS if is_primary else 0)
        self._rounds_without_write = 0

    def judge(self) -> None:
        self._rounds_without_write += 1
        if self._rounds_without_write > MAX_ROUNDS_WITHOUT_WRITE and self._has_standbys():
            self._serving.give_way()

    def _has_standbys(self) -> bool:
        history = self._serving.history
        return history is not None and history.members > 1
