"""Writes that must succeed on a full disk, which is a tmpfs of a few kilobytes."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.engine.full_disk import refusing_clearly
from shoal.engine.keeper.exits import ExitRecords
from shoal.errors import ShoalError
from shoal.lib.disk import database_space
from shoal.lib.disk.trees import remove_tree
from shoal.lib.disk_space import (
    SPARE_BYTES,
    SPARE_DIRECTORY,
    free_spares,
    lacks_space,
    make_spares,
    refusal,
    shortage,
    write_to_spare,
)
from shoal.lib.files import write_atomically
from shoal.raft.core.messages import Entry, EntryType, HardState
from shoal.raft.disk import DiskFull, LogDatabase
from shoal.raft.sealing import KEY_BYTES, Sealer

pytestmark = pytest.mark.root


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    root = tmp_path / "disk"
    root.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "small", str(root)], check=True)
    yield root
    subprocess.run(["umount", "-l", str(root)], check=True)


def fill(disk: Path) -> Path:
    path = disk / "filling"
    with path.open("ab", buffering=0) as file:
        for size in (1 << 20, 4096):
            with contextlib.suppress(OSError):
                while file.write(bytes(size)) == size:
                    pass
    return path


def remount(disk: Path, options: str) -> None:
    subprocess.run(["mount", "-o", f"remount,{options}", str(disk)], check=True)


def test_a_write_reveals_why_a_filesystem_refuses(disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert refusal(str(disk)) == 0
    filling = fill(disk)
    assert refusal(str(disk)) == errno.ENOSPC
    filling.unlink()
    remount(disk, "ro")
    assert refusal(str(disk)) == errno.EROFS
    remount(disk, "rw")

    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, "fsync", fail)
    assert refusal(str(disk)) == errno.EIO
    assert not list(disk.iterdir())


def test_spare_files_need_no_free_space(disk: Path) -> None:
    make_spares(str(disk))
    assert not shortage(str(disk))
    filling = fill(disk)
    assert shortage(str(disk)) == errno.ENOSPC
    target = disk / "record"
    with pytest.raises(OSError, match="No space"):
        write_atomically(target, b"x" * 5000)
    assert [path.name for path in disk.iterdir() if "record" in path.name] == []
    write_atomically(target, b"x" * 5000, spare_root=disk)
    assert target.read_bytes() == b"x" * 5000
    assert not write_to_spare(str(disk), str(target), b"x" * (SPARE_BYTES + 1))
    count = len(list((disk / SPARE_DIRECTORY).iterdir()))
    make_spares(str(disk))
    assert len(list((disk / SPARE_DIRECTORY).iterdir())) == count
    filling.unlink()
    make_spares(str(disk))
    assert len(list((disk / SPARE_DIRECTORY).iterdir())) == count + 1


def test_an_exit_status_is_written_once_there_is_space(disk: Path) -> None:
    containers = disk / "containers"
    (containers / "a").mkdir(parents=True)
    (containers / "b").mkdir()
    exits = ExitRecords(str(containers))
    filling = fill(disk)
    for name in ("a", "b"):
        exits.write(name, {"code": 7})
    assert set(exits.unwritten) == {"a", "b"}
    remove_tree(containers / "b")
    filling.unlink()
    exits.retry(at_once=True)
    assert exits.unwritten == {}
    assert (containers / "a" / "exit.json").read_text() == '{"code": 7}'


def entry(index: int, size: int) -> Entry:
    return Entry(1, index, EntryType.NORMAL, os.urandom(size))


def test_the_raft_log_has_reserved_space_and_waits_when_it_is_used_up(disk: Path) -> None:
    path, sealer = disk / "log.sqlite", Sealer((bytes(KEY_BYTES),), b"cluster")
    database = LogDatabase(path, sealer)
    database.write([entry(1, 100)], HardState(term=1, commit=1))
    filling = fill(disk)
    database.write([entry(2, 100_000)], HardState(term=1, commit=2))
    # a clean stop and a restart keep the blocks
    database.close()
    fill(disk)
    filling_size = filling.stat().st_size
    os.truncate(filling, filling_size - (64 << 10))  # SQLite's index of the log
    database = LogDatabase(path, sealer)
    fill(disk)
    database.write([entry(3, 100_000)], HardState(term=1, commit=3))
    with pytest.raises(DiskFull):
        database.write([entry(4, 20 << 20)], None)
    # the transaction was rolled back, and the connection is still usable
    database.write([entry(4, 100)], HardState(term=1, commit=4))
    database.close()
    filling.unlink()
    database = LogDatabase(path, sealer)
    storage = database.load()
    assert [len(storage.entries(index, index + 1, 1 << 62)[0].data) for index in range(1, 5)] == [
        100,
        100_000,
        100_000,
        100,
    ]
    assert storage.hard_state.commit == 4
    database.close()


def test_reused_blocks_do_not_restore_old_changes(tmp_path: Path) -> None:
    path = tmp_path / "some.sqlite"

    def connect() -> sqlite3.Connection:
        connection = database_space.connect(path)
        connection.execute("CREATE TABLE IF NOT EXISTS t (x)")
        database_space.after_opening(path)
        return connection

    for number in range(3):
        connection = connect()
        assert connection.execute("SELECT count(*) FROM t").fetchone() == (number,)
        connection.execute("INSERT INTO t VALUES (1)")
        database_space.before_closing(path)
        connection.close()
        assert not path.with_name("some.sqlite-wal").exists()
        assert path.with_name("some.sqlite-room").stat().st_blocks * 512 >= database_space.LOG_BYTES


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_database_opens_although_others_take_the_freed_space(disk: Path, monkeypatch, is_killed: bool) -> None:
    def free_for_others(root: str, size: int) -> None:
        free_spares(root, size)
        if next(is_taken, False):
            fill(disk)

    make_spares(str(disk))
    with contextlib.closing(database_space.connect(path := disk / "some.sqlite")) as connection:
        connection.execute("CREATE TABLE t AS SELECT 1 AS x")
        database_space.after_opening(path)
        database_space.before_closing(path)
        if is_killed:
            # the row is only in the log
            for suffix in ("", "-wal"):
                shutil.copy(f"{path}{suffix}", disk / f"killed.sqlite{suffix}")
            path = disk / "killed.sqlite"
    fill(disk)
    is_taken = iter([True] * 3)
    monkeypatch.setattr(database_space, "free_spares", free_for_others)
    with contextlib.closing(database_space.connect(path)) as connection:
        fill(disk)
        connection.execute("INSERT INTO t VALUES (2)")
        assert connection.execute("SELECT x FROM t").fetchall() == [(1,), (2,)]


def test_a_read_only_filesystem_is_reported(disk: Path) -> None:
    remount(disk, "ro")
    assert shortage(str(disk)) == errno.EROFS
    with pytest.raises(ShoalError, match=f"{disk} is mounted read-only"), refusing_clearly(disk):
        (disk / "new").write_text("x")
    remount(disk, "rw")
    assert shortage(str(disk)) == 0


def test_other_errors_do_not_mean_a_full_disk() -> None:
    assert lacks_space(OSError(errno.EDQUOT, ""))
    assert not lacks_space(OSError(errno.EIO, ""))
    with pytest.raises(OSError, match="broken"), refusing_clearly(Path("/")):
        raise OSError(errno.EIO, "broken")
