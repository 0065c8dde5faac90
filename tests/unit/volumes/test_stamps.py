"""A node notices what has happened to real directories while no task was writing to them."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.agent.stamps import DataStamps, Writer
from shoal.core.data.copies.stamps import Occasion, stamped_mounts, with_present_damage
from shoal.engine.volumes import stamp_files
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.errors import Conflict
from shoal.lib.clock import SystemClock
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions, Mount
from shoal.model.volumes.records import damage_word
from shoal.model.volumes.stamps import EMPTIED_IN_USE, Damage, Directory, LocalStamp
from tests.unit.volumes.swarm import mount, spec_of


class Host:
    """Its only container is this process, which has the directory `seen` mounted."""

    def __init__(self, root: Path, kind: str) -> None:
        self.root, self.kind = root, kind
        self.path = root / "volumes" / "data" / "_data" if kind == "volume" else root / "disk" / "folder"
        self.source = str(self.path) if kind == "folder" else "data"
        (root / "volumes").mkdir()
        self.boot()
        bound = {"type": "none", "o": "bind", "device": str(self.path)}
        self.volumes.create("data", bound if kind == "bound volume" else {}, {})
        self.path.mkdir(parents=True, exist_ok=True)
        os.utime(self.path, (0, 0))

    def boot(self) -> None:
        self.volumes = LocalVolumes(self.root / "volumes", SystemClock())
        self.volumes.start_up()
        engine = SimpleNamespace(
            volumes=SimpleNamespace(stamps=stamp_files.StampFiles(self.volumes, "daemon")),
            get=lambda _id: SimpleNamespace(state=SimpleNamespace(pid=os.getpid())),
        )
        self.stamps = DataStamps(engine, SystemClock())

    def writer(self, seen: Path) -> Writer:
        return Writer("db", "container", {self.source: Mount(target=str(seen))})

    def start(self) -> None:
        asyncio.run(self.stamps.begin("task", self.writer(self.path)))

    def run_task(self, name: str = "rows") -> None:
        self.start()
        (self.path / name).touch()
        asyncio.run(self.stamps.end("task"))

    def pass_minutes(self, count: int) -> None:
        for _ in range(count):
            asyncio.run(self.stamps._look(self.source, Occasion.RUNNING))

    def damage(self) -> str:
        self.boot()
        return damage_word(asyncio.run(self.stamps.check([self.source]))[self.source])


@pytest.fixture(params=["volume", "folder", "bound volume"])
def host(request, tmp_path, monkeypatch) -> Host:
    """Only root may set the real attribute, so these are kept by inode."""
    attributes: dict[int, bytes] = {}

    def read(path, _name, **_):
        return attributes.get(os.stat(path).st_ino, b"")  # noqa: PTH116

    monkeypatch.setattr(
        os, "setxattr", lambda path, _name, value, **_: attributes.update({Path(path).stat().st_ino: value})
    )
    monkeypatch.setattr(os, "getxattr", read)
    monkeypatch.setattr(os, "listxattr", lambda *_, **__: [stamp_files.ATTRIBUTE])
    return Host(tmp_path, request.param)


def test_an_older_or_another_directory_is_noticed_until_the_right_one_is_back(host) -> None:
    host.run_task()
    assert [each.name for each in host.path.iterdir()] == ["rows"]
    shutil.copytree(host.path, host.root / "old")
    host.run_task()
    host.path.rename(host.root / "right")
    assert host.damage() == Damage.MISSING
    host.path.mkdir()
    assert host.damage() == Damage.REPLACED
    (host.root / "old").rename(host.path)
    assert host.damage() == Damage.OLDER
    shutil.copytree(host.root / "right", host.path, dirs_exist_ok=True)
    assert not host.damage()


@pytest.mark.parametrize("minutes", [0, 1])
def test_a_directory_that_is_empty_after_a_power_cut_is_noticed(host, minutes) -> None:
    host.start()
    (host.path / "rows").touch()
    host.pass_minutes(minutes)
    (host.path / "rows").unlink()
    assert host.damage() == host.damage() == EMPTIED_IN_USE
    host.start()
    assert host.stamps.report().stamps[host.source].emptied_generation
    assert not host.damage()


@pytest.mark.parametrize(
    ("name", "minutes", "damage"), [("rows", 0, EMPTIED_IN_USE), ("rows", 2, EMPTIED_IN_USE), ("db.pid", 0, "")]
)
def test_files_that_go_while_a_task_runs_are_missed_until_they_are_back(host, name, minutes, damage) -> None:
    host.run_task(name)
    host.start()
    (host.path / name).unlink()
    host.pass_minutes(minutes)
    asyncio.run(host.stamps.end("task"))
    assert host.damage() == damage
    (host.path / name).touch()
    assert not host.damage()
    assert not host.stamps.report().stamps[host.source].emptied_generation


def test_new_files_of_the_running_task_do_not_hide_that_it_was_empty(host) -> None:
    host.run_task()
    host.start()
    (host.path / "rows").unlink()
    with pytest.raises(Conflict, match="emptied"):
        asyncio.run(host.stamps.refuse_damaged([host.source]))
    (host.path / "new").touch()
    assert not host.damage()
    assert host.stamps.report().stamps[host.source].emptied_generation


@pytest.mark.parametrize("is_older", [True, False])
def test_a_running_task_gets_no_marks_but_a_step_back_after_a_power_cut_is_noticed(host, is_older) -> None:
    host.start()
    mark = os.getxattr(host.path, stamp_files.ATTRIBUTE)
    (file := host.path / "base" / "rows").parent.mkdir()
    file.touch()
    for each in (host.path, file.parent):
        os.utime(each, (1, 1))
    host.pass_minutes(2)
    assert os.getxattr(host.path, stamp_files.ATTRIBUTE) == mark
    assert not host.stamps._disk.load()[0].is_marked
    os.utime(file, (2, 2)) if is_older else file.unlink()
    assert host.damage() == (Damage.OLDER if is_older else "")


def test_rsync_may_remove_the_attribute_under_a_running_task(host) -> None:
    host.start()
    os.setxattr(host.path, stamp_files.ATTRIBUTE, b"")
    host.pass_minutes(1)
    assert not host.damage()


@pytest.mark.parametrize(("may_be_empty", "damage"), [(False, Damage.EMPTIED), (True, EMPTIED_IN_USE)])
def test_files_that_go_between_tasks_are_missed_every_time_also_with_an_earlier_stamp(
    host, may_be_empty, damage
) -> None:
    for _ in range(3):
        host.run_task()
        (local,) = host.stamps._disk.load()
        asyncio.run(
            host.stamps._disk.save(replace(local, marked_generation=0, is_marked=True, may_be_empty=may_be_empty))
        )
        (host.path / "rows").unlink()
        assert host.damage() == damage
        assert host.stamps._stamps[host.source].marked_generation == local.marked_generation


def test_a_disk_that_is_not_mounted_is_noticed_without_attributes(host, monkeypatch) -> None:
    def refuse(*_):
        raise OSError(errno.ENOTSUP, "not supported")

    mounted = {host.path}
    monkeypatch.setattr(os, "setxattr", refuse)
    monkeypatch.setattr(stamp_files, "_mount_points", lambda places: filter(mounted.__contains__, places))
    host.run_task()
    mounted.clear()
    assert not host.damage(), "its files have moved to another disk"
    (host.path / "rows").unlink()
    assert host.damage() == Damage.UNMOUNTED


def test_a_copy_that_was_made_under_a_running_task_stays_outdated(host) -> None:
    host.run_task()
    shutil.copytree(old := host.path.rename(host.root / "old"), host.path)
    host.stamps.resume("task", host.writer(old))
    host.pass_minutes(1)
    assert host.damage() == Damage.DETACHED
    host.path.rename(host.root / "copy")
    old.rename(host.path)
    assert not host.damage()


def test_volumes_may_be_copied_with_their_stamps_and_without_attributes(host, monkeypatch) -> None:
    host.run_task()
    monkeypatch.setattr(os, "listxattr", lambda *_, **__: [])
    shutil.copytree((host.root / "volumes").rename(host.root / "old"), host.root / "volumes")
    assert not host.damage()


def test_what_a_restore_brings_is_no_damage(host) -> None:
    host.run_task()
    host.path.rename(host.root / "old")
    host.path.mkdir()
    asyncio.run(host.stamps.note_arrival([host.source]))
    assert not host.damage()
    assert not host.stamps.report().stamps[host.source].ignored_damage


def test_only_data_that_a_task_writes_is_stamped() -> None:
    propagated = replace(mount("/mnt/cloud"), bind_options=BindOptions(propagation="rshared"))
    spec = spec_of("db", "data", "/srv/db", "/var/log", mount("pages", read_only=True), propagated)
    assert list(stamped_mounts(spec, "id", 1)) == ["data", "/srv/db"]


@pytest.mark.parametrize("host", ["volume"], indirect=True)
def test_a_removed_volume_is_missing_and_not_unmounted(host) -> None:
    host.run_task()
    shutil.rmtree(host.path.parent)
    assert host.damage() == Damage.MISSING


def test_a_directory_that_is_deleted_under_its_task_is_missing() -> None:
    local = with_present_damage(LocalStamp(source="data"), Directory(open_inode=7), "d1", is_in_use=True)
    assert local.stamp.damage == Damage.MISSING


@pytest.mark.parametrize("has_files", [True, False])
def test_a_replacement_is_only_a_rebuild_if_it_has_files(has_files) -> None:
    local = LocalStamp(source="/dist", directory=Directory(inode=1, has_files=True), marked_generation=1)
    found = Directory(inode=2, open_inode=1, has_files=has_files)
    assert with_present_damage(local, found, "daemon", is_in_use=True).stamp.is_rebuilt is has_files


def test_files_count_from_the_first_look_that_sees_them(host):
    host.start()
    (host.path / "rows").touch()
    asyncio.run(host.stamps.check([host.source]))
    (host.path / "rows").unlink()
    with pytest.raises(Conflict, match="emptied"):
        asyncio.run(host.stamps.refuse_damaged([host.source]))
