"""What pools would give back to a disk that fills. Whoever asks how full a disk is counts that as free."""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path

from shoal.core.data.standby.space import spare_bytes
from shoal.engine.pool_places import PoolPlaces
from shoal.lib.mounts import mount_roots, read_mountinfo


def spare_in_pools(place: Path) -> int:
    """Return that for the filesystem of a place. The nodes of a lab have several pools on one. Raises OSError."""
    device, total_bytes = place.stat().st_dev, 0
    roots = mount_roots(read_mountinfo(), "btrfs")
    for mount in (Path(each) for each, root in roots.items() if root == "/"):
        pool = PoolPlaces(mount.parent.parent)
        # a pool may just be going
        with contextlib.suppress(OSError):
            if mount == pool.mount and pool.image.stat().st_dev == device:
                usage = shutil.disk_usage(mount)
                total_bytes += spare_bytes(usage.total, usage.free)
    return total_bytes
