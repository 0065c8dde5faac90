from __future__ import annotations

import asyncio
import errno

from shoal.daemon.host import disk_watch
from shoal.daemon.host.disk_watch import DiskWatch


def test_a_check_survives_a_disk_that_refuses_its_files(tmp_path, monkeypatch):
    def refuse(_root: str) -> None:
        raise OSError(errno.EFBIG, "File too large")

    monkeypatch.setattr(disk_watch, "make_spares", refuse)
    monkeypatch.setattr(disk_watch, "refusal", lambda _root: errno.EIO)
    watch = DiskWatch(tmp_path, tmp_path, tmp_path, tuple)
    watch.test_writes()
    asyncio.run(watch.check())
    (warning,) = watch.warnings
    assert "fails: see the kernel's log" in warning
