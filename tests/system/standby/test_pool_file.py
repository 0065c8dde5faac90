"""Real pools on a disk of their own, without a daemon: their size, crashes, and what their snapshots can reach."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.core.data.standby.space import LAST_OF_HOST_BYTES, MIN_POOL_BYTES, excess_bytes, growth_bytes
from shoal.engine.images.task_images import disk_use_of
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.pool import pool_file
from shoal.engine.volumes.pool.making_way import make_way
from shoal.engine.volumes.pool.pool_file import PoolFile, run
from shoal.engine.volumes.pool.snapshots import PoolSnapshots
from shoal.engine.volumes.pool.watch import giving_way, watch_pool
from shoal.engine.volumes.transfer.changes import flush
from shoal.engine.volumes.transfer.rsync import Channel
from shoal.errors import Conflict, ShoalError
from shoal.lib.disk import syscalls
from shoal.lib.disk.btrfs import device_of, end_of_chunks_bytes
from shoal.lib.mounts import read_mountinfo
from shoal.model.volumes.standby import PoolSnapshot
from tests.system.standby.copies import needs_btrfs
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
MIB, GIB = 1 << 20, 1 << 30
PATIENCE_SECONDS = 120


class Pool:
    def __init__(self, data_root: Path) -> None:
        data_root.mkdir()
        self.places = PoolPlaces(data_root)
        self.file, self.snapshots = PoolFile(self.places), PoolSnapshots(self.places)
        self.file.create()

    def new_data(self) -> Path:
        directory = self.places.mount / self.snapshots.new_entry("shop") / "_data"
        directory.mkdir(parents=True)
        return directory

    def keep_snapshot(self, name: str, number: int = 0) -> PoolSnapshot:
        snapshot = PoolSnapshot(id=name, stack="shop", at_ns=number, deployment=number)
        self.snapshots.prepare(snapshot)
        self.snapshots.take(snapshot)
        self.snapshots.keep(snapshot)
        return snapshot

    def is_at_rest(self) -> bool:
        space = self.file.space()
        return not growth_bytes(space) and not excess_bytes(space)

    @property
    def reserved_bytes(self) -> int:
        return self.places.image.stat().st_blocks * 512


class Disk:
    """Its file is sparse, and most tests only reserve space, so little is written."""

    def __init__(self, scratch: Path, cleanup: contextlib.ExitStack) -> None:
        self.root, self._image, self._cleanup = scratch / "disk", scratch / "disk.img", cleanup

    def make(self, size: str, mkfs: str = "mkfs.ext4 -q -m 0 -E lazy_journal_init=1") -> None:
        self.root.mkdir()
        run("truncate", "-s", size, self._image)
        self._cleanup.callback(self._image.unlink)
        run(*mkfs.split(), self._image)
        run("mount", "-o", "loop", self._image, self.root)
        self._cleanup.callback(syscalls.unmount, self.root)

    def new_pool(self, name: str = "node") -> Pool:
        return Pool(self.root / name)

    def watch(self, *pools: Pool) -> None:
        loop, has_ended = asyncio.new_event_loop(), asyncio.Event()

        async def watch_all() -> None:
            async with asyncio.TaskGroup() as group:
                watches = [group.create_task(watch_pool(each.places)) for each in pools]
                await has_ended.wait()
                for each in watches:
                    each.cancel()

        thread = threading.Thread(target=loop.run_until_complete, args=(watch_all(),))
        thread.start()
        for each in pools:
            # waits for a change that is under way
            self._cleanup.callback(each.file.is_kept)
        self._cleanup.callback(loop.close)
        self._cleanup.callback(thread.join)
        self._cleanup.callback(loop.call_soon_threadsafe, has_ended.set)

    @property
    def free_bytes(self) -> int:
        return shutil.disk_usage(self.root).free


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    with contextlib.ExitStack() as cleanup:
        yield Disk(tmp_path, cleanup)


def reserve(path: Path, size_bytes: int) -> None:
    run("fallocate", "-l", str(size_bytes), path)


def test_a_pool_follows_its_data_in_both_directions(disk: Disk) -> None:
    disk.make("45G")
    pool = disk.new_pool()
    disk.watch(pool)
    assert pool.reserved_bytes < MIN_POOL_BYTES + MIB
    data = pool.new_data()
    wait_for(lambda: 13 * GIB < shutil.disk_usage(data).free < 17 * GIB, "tasks have a third", PATIENCE_SECONDS)
    assert disk_use_of(str(disk.root)).percent < 3

    host_bytes, rows = wait_for(lambda: pool.is_at_rest() and disk.free_bytes, "it rests"), os.urandom(MIB)
    # every chunk keeps something, so that none just goes
    for number in range(20):
        reserve(data / f"log{number}", GIB - MIB)
        (data / f"rows{number}").write_bytes(rows)
        flush(data)
        wait_for(pool.is_at_rest, "it has grown", PATIENCE_SECONDS)
    assert disk.free_bytes < host_bytes - 10 * GIB
    for log in data.glob("log*"):
        log.unlink()
    wait_for(lambda: disk.free_bytes > host_bytes - 3 * GIB, "the host has the space back", PATIENCE_SECONDS)
    assert [file.read_bytes() == rows for file in data.iterdir()] == [True] * 20

    shutil.rmtree(data.parent)
    wait_for(lambda: pool.reserved_bytes < 1.5 * GIB, "the empty pool is minimal", PATIENCE_SECONDS)


def test_a_host_that_goes_on_writing_gets_nearly_all_that_is_free(disk: Disk) -> None:
    disk.make("12G")
    pool = disk.new_pool()
    data = pool.new_data()
    pool.file.take_share()
    (data / "rows").write_bytes(os.urandom(100 * MIB))
    flush(data)
    disk.watch(pool)
    for number in itertools.count():
        wanted_bytes = min(disk_use_of(str(disk.root)).free_bytes // 3, 512 * MIB)
        if wanted_bytes < 100 * MIB:
            break
        wait_for(lambda size=wanted_bytes: disk.free_bytes > size, "the pool has given way", PATIENCE_SECONDS)
        reserve(disk.root / f"layer{number}", wanted_bytes)
    assert pool.reserved_bytes < GIB
    (data / "more").write_bytes(bytes(10 * MIB))


def test_the_end_of_the_chunks_is_what_btrfs_says(disk: Disk) -> None:
    disk.make("45G")
    pool = disk.new_pool()
    data = pool.new_data()
    pool.file.take_share()
    reserve(data / "log", 3 * GIB)
    flush(data)
    tree = run("btrfs", "inspect-internal", "dump-tree", "-t", "dev", device_of(pool.places.mount))
    extents = re.findall(r"DEV_EXTENT (\d+).*?length (\d+)", tree, re.DOTALL)
    assert end_of_chunks_bytes(pool.places.mount) == max(int(start) + int(length) for start, length in extents)


def test_a_burst_takes_the_hosts_reserve_until_shoal_needs_that(disk: Disk) -> None:
    disk.make("2500M")
    pool = disk.new_pool()
    data = pool.new_data()
    pool.file.take_share()
    reserve(data / "pages", 400 * MIB)
    pool.file.take_share()
    assert disk.free_bytes < 300 * MIB
    asyncio.run(make_way(pool.places))
    assert disk.free_bytes >= GIB


def test_a_promised_copy_has_its_room_before_it_begins_and_tasks_write_on(disk: Disk) -> None:
    disk.make("6G")
    pool = disk.new_pool()
    data = pool.new_data()
    before = pool.file.take_share()
    copy_bytes = disk.free_bytes + 200 * MIB
    with pool.file.promising(copy_bytes, before):
        asyncio.run(make_way(pool.places))
        pool.file.take_share()
        assert disk.free_bytes >= copy_bytes + LAST_OF_HOST_BYTES
        # together, far more than the pool has kept
        for number in range(20):
            reserve(data / f"log{number}", 100 * MIB)
            pool.file.take_share()
        assert pool.file.space().promised_bytes
    assert not pool.file.space().promised_bytes


def test_pools_that_grow_at_once_never_fill_their_disk(disk: Disk) -> None:
    disk.make("40G")
    pools, lowest_bytes = [disk.new_pool(f"node{number}") for number in range(6)], disk.free_bytes
    for pool in pools:
        pool.new_data()
    disk.watch(*pools)

    def are_at_rest() -> bool:
        nonlocal lowest_bytes
        lowest_bytes = min(lowest_bytes, disk.free_bytes)
        return all(pool.is_at_rest() for pool in pools)

    wait_for(are_at_rest, "all have their share", PATIENCE_SECONDS)
    assert lowest_bytes > 4 * GIB
    assert disk_use_of(str(disk.root)).percent < 12


class Crash(BaseException):
    pass


@pytest.mark.parametrize("change", ["take_share", "give_back"])
@pytest.mark.parametrize("step", [0, 1])
@pytest.mark.parametrize("has_run", [False, True])
def test_a_crash_while_resizing_loses_neither_data_nor_space(
    disk: Disk, monkeypatch: pytest.MonkeyPatch, change: str, step: int, has_run: bool
) -> None:
    disk.make("12G")
    pool, rows, steps = disk.new_pool(), os.urandom(MIB), itertools.count()
    data = pool.new_data()
    if change == "give_back":
        pool.file.take_share()
        reserve(data / "log", 2 * GIB)
    (data / "rows").write_bytes(rows)
    flush(data)
    if change == "give_back":
        (data / "log").unlink()
        flush(data)
        reserve(disk.root / "images", disk.free_bytes - 2 * GIB)
        run("btrfs", "balance", "start", "-dusage=0", data)

    def crashing(*words: str | Path) -> str:
        is_last = next(steps) == step
        said = run(*words) if has_run or not is_last else ""
        if is_last:
            raise Crash
        return said

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(pool_file, "run", crashing)
        getattr(pool.file, change)()
    assert pool.reserved_bytes >= pool.file.space().size_bytes
    run("umount", pool.places.mount)
    run("btrfs", "check", pool.places.image)
    pool.file.open()
    pool.file.take_over()
    assert (data / "rows").read_bytes() == rows
    assert pool.places.image.stat().st_size == pool.file.space().size_bytes


def test_only_as_many_snapshots_go_as_the_disk_needs(disk: Disk) -> None:
    disk.make("8G")
    pool = disk.new_pool()
    data = pool.new_data()
    for number in (1, 2, 3):
        pool.file.take_share()
        reserve(data / "pages", 600 * MIB)
        pool.keep_snapshot(f"update{number}", number)
        (data / "pages").unlink()
    pool.keep_snapshot("base")
    pool.file.take_share()
    reserve(disk.root / "images", disk.free_bytes - 300 * MIB)
    reserve(data / "log", pool.file.space().all_free_bytes - 800 * MIB)
    flush(data)
    wait_for(lambda: not pool.file.space().burst_bytes, "the writes are over")
    disk.watch(pool)
    wait_for(lambda: not pool.file.space().is_tight and pool.is_at_rest(), "there is room", PATIENCE_SECONDS)
    assert [each.id for each in pool.snapshots.list()] == ["base", "update2", "update3"]


def test_the_reader_of_a_snapshot_gives_way_to_the_tasks(disk: Disk) -> None:
    disk.make("3G")
    pool = disk.new_pool()

    async def read_while_the_disk_fills() -> None:
        async with asyncio.timeout(PATIENCE_SECONDS), giving_way(pool.file):
            reserve(disk.root / "images", disk.free_bytes - MIB)
            await asyncio.Event().wait()

    with pytest.raises(Conflict, match="too full for a snapshot"):
        asyncio.run(read_while_the_disk_fills())


def test_a_pool_on_a_full_btrfs_can_still_be_overwritten(disk: Disk) -> None:
    disk.make("2G", "mkfs.btrfs -q")
    data = disk.new_pool().new_data()
    for size_bytes in (LAST_OF_HOST_BYTES, MIB):
        with contextlib.suppress(Conflict):
            for number in itertools.count():
                reserve(disk.root / f"filler{size_bytes}-{number}", size_bytes)
    for _ in range(8):
        (data / "pages").write_bytes(os.urandom(20 * MIB))
        flush(data)


def test_the_pool_is_frozen_before_its_disk_whatever_is_mounted_later(disk: Disk) -> None:
    disk.make("3G")
    pool = disk.new_pool()
    disk.watch(pool)

    def is_last() -> bool:
        return " - btrfs " in [line for line in read_mountinfo().splitlines() if str(disk.root) in line][-1]

    for name in ("media", "more"):
        (disk.root / name).mkdir()
        run("mount", "--bind", disk.root / name, disk.root / name)
        wait_for(is_last, "the pool has the last mount")
    pool.file.remove()
    assert not pool.places.root.exists()
    assert not is_last()


def test_a_subvolume_in_the_data_is_found(disk: Disk) -> None:
    disk.make("3G")
    pool = disk.new_pool()
    data, _other = pool.new_data(), pool.new_data()
    pool.keep_snapshot("base")
    assert pool.snapshots.entries_with_subvolumes() == set()
    (data / "deep").mkdir()
    run("btrfs", "subvolume", "create", data / "deep/layer")
    assert pool.snapshots.entries_with_subvolumes() == {str(data.parent.relative_to(pool.places.mount))}


def test_a_stream_can_only_build_on_the_copies_of_its_own_node(disk: Disk) -> None:
    disk.make("4G")
    origin, standby = disk.new_pool("origin"), disk.new_pool("standby")
    (origin.new_data() / "rows").write_text("secret")
    first, second = (origin.snapshots.path_of(origin.keep_snapshot(name)) for name in ("first", "second"))

    def receive(origin_id: str, *sent: str | Path) -> None:
        stream = subprocess.run(["btrfs", "-q", "send", *sent], capture_output=True, check=True).stdout

        async def carry(channel: Channel) -> None:
            await asyncio.get_running_loop().sock_sendall(channel.writing, stream)

        copy = PoolSnapshot(id=Path(sent[-1]).name, stack="shop", at_ns=0, origin_id=origin_id)
        asyncio.run(standby.snapshots.receive(copy, carry))

    receive("one", first)
    with pytest.raises(ShoalError, match="not reachable"):
        receive("other", "-p", first, second)
    receive("one", "-p", first, second)
