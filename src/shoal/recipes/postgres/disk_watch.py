"""Makes a primary whose disk takes no writes give way. Patroni's lock needs no disk, so it would keep that for ever."""

from __future__ import annotations

import os

from shoal.recipes.postgres import volume
from shoal.recipes.postgres.serving import Serving

# Rounds are counted, not seconds, so a host that has paused doesn't take that for a stalled disk.
ROUND_SECONDS, MAX_ROUNDS_WITHOUT_WRITE = 1, 12
_BLOCK = bytes(4096)


class DiskWatch:
    """`probe` and `judge` each run once a round, in threads of their own."""

    def __init__(self, serving: Serving) -> None:
        self._serving = serving
        self._rounds_without_write = 0

    def probe(self) -> None:
        """Write as a commit does: in place, which a full disk allows too."""
        if self._has_standbys():
            descriptor = os.open(volume.VOLUME / "probe", os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                os.write(descriptor, _BLOCK)
                os.fdatasync(descriptor)
            finally:
                os.close(descriptor)
        self._rounds_without_write = 0

    def judge(self) -> None:
        self._rounds_without_write += 1
        if self._rounds_without_write > MAX_ROUNDS_WITHOUT_WRITE and self._has_standbys():
            self._serving.give_way()

    def _has_standbys(self) -> bool:
        history = self._serving.history
        return history is not None and history.members > 1
