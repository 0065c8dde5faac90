"""The watcher of disks, with flushes that fail, hang or are slow."""

from __future__ import annotations

import asyncio
import errno
import os
import threading

import pytest

from shoal.daemon.host import disk_watch, filesystem_probe
from shoal.daemon.host.disk_watch import DiskWatch
from shoal.lib.disk.write_probe import write_error


def failing_with(number: int):
    def fail(_subject) -> None:
        raise OSError(number, os.strerror(number))

    return fail


@pytest.fixture
def watch(tmp_path, monkeypatch) -> DiskWatch:
    monkeypatch.setattr(disk_watch, "PROMPT_SECONDS", 60)
    return DiskWatch(tmp_path, tmp_path, tmp_path, tuple)


@pytest.mark.parametrize(
    ("number", "text"),
    [(errno.EUCLEAN, "fails: see the kernel's log"), (errno.EROFS, "read-only"), (errno.EDQUOT, "quota")],
)
def test_a_disk_that_looks_sound_but_refuses_writes(watch, monkeypatch, number, text):
    monkeypatch.setattr(disk_watch, "make_spares", failing_with(errno.EFBIG))
    monkeypatch.setattr(os, "fsync", failing_with(number))
    asyncio.run(watch.start_up())
    (warning,) = watch.warnings
    assert text in warning
    assert watch.fault.lacks_space == (number == errno.EDQUOT)
    monkeypatch.setattr(os, "fsync", failing_with(errno.EMFILE))
    asyncio.run(watch.check())
    assert watch.fault is None


def test_a_write_that_hangs_is_reported_and_holds_one_thread(watch, monkeypatch):
    thawed, flushes = threading.Event(), []
    monkeypatch.setattr(os, "fsync", lambda _: flushes.append(thawed.wait()))
    monkeypatch.setattr(disk_watch, "PROMPT_SECONDS", 0)

    async def main():
        for _ in range(filesystem_probe.STALLED_CHECKS + 1):
            assert watch.fault is None
            await watch.check()
        assert "stalled" in watch.fault.text
        monkeypatch.setattr(disk_watch, "PROMPT_SECONDS", 60)
        thawed.set()
        await watch.check()
        assert (watch.fault, len(flushes)) == (None, 1)

    asyncio.run(main())


def test_slow_flushes_in_a_row_are_a_risk(watch, monkeypatch):
    levels = []
    for limit_seconds in (-1, -1, -1, 999, 999, 999):
        monkeypatch.setattr(filesystem_probe, "SLOW_SECONDS", limit_seconds)
        asyncio.run(watch.check(must_write=True))
        levels += [each.level for each in watch.findings()]
    assert levels == ["good", "good", "note", "note", "note", "good"]


def test_a_users_folder_shows_no_trace_of_the_test(tmp_path):
    before = tmp_path.stat()
    assert write_error(tmp_path, is_own=False) == write_error(tmp_path / "gone", is_own=False) == 0
    assert (tmp_path.stat().st_mtime_ns, list(tmp_path.iterdir())) == (before.st_mtime_ns, [])


@pytest.mark.parametrize(
    ("is_own", "size_kib", "free_kib", "is_full"),
    [(False, 1024, 1000, False), (False, 1024, 4, True), (False, 1 << 20, 1000, True), (True, 1024, 1000, True)],
)
def test_a_small_volume_is_only_full_when_it_is_used_up(tmp_path, monkeypatch, is_own, size_kib, free_kib, is_full):
    async def check():
        await probe.check(must_write=True)

    found = os.statvfs_result((1024, 1024, size_kib, free_kib, free_kib, 9, 9, 9, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _place: found)
    probe = filesystem_probe.FilesystemProbe(tmp_path, is_own)
    asyncio.run(check())
    assert (probe.fault is not None) is is_full
