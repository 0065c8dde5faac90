"""Keeps a mount of the pool after all mounts of its host's disk. Blocking; raises OSError.

For a provider's snapshot, QEMU's guest agent freezes the filesystems from the last mount to the first. Freezing the
pool writes to the disk, so it would wait for ever if the disk came first. Any bind mount of the disk causes that,
whether Shoal has made it or a person.
"""

from __future__ import annotations

import select
from pathlib import Path

from shoal.engine.pool_places import PoolPlaces
from shoal.lib.disk import syscalls
from shoal.lib.mounts import is_mounted_after, read_mountinfo

# Within the pool, so that it goes when that is unmounted, and shows no data twice.
LAST = "last"


class FreezeOrder:
    def __init__(self, places: PoolPlaces) -> None:
        self._places = places
        self._table = Path("/proc/self/mountinfo").open("rb")  # noqa: SIM115 - until `close`
        self._is_checked = False

    def close(self) -> None:
        self._table.close()

    def keep(self, timeout_seconds: float) -> None:
        """Wait for a change of the mounts, and mend their order."""
        if self._is_checked and not self._has_changed(timeout_seconds):
            return
        self._is_checked = False
        places = self._places
        if places.is_mounted and is_mounted_after(places.root.resolve(), places.mount.resolve(), read_mountinfo()):
            last = places.mount / LAST
            syscalls.unmount(last)
            syscalls.mount(str(last), last, "", syscalls.MS_BIND, "")
        self._is_checked = True

    def _has_changed(self, timeout_seconds: float) -> bool:
        changes = select.poll()
        changes.register(self._table, select.POLLPRI)
        return bool(changes.poll(timeout_seconds * 1000))
