"""A volume is filled completely or not at all."""

from __future__ import annotations

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.engine.runtime.root import volume_filling
from shoal.engine.runtime.root.volume_filling import COMPLETE, STAGING, fill_if_empty, settle_filling
from shoal.errors import ShoalError

FILES = {"index.html": "hello", ".hidden": "too", "css/site.css": "body"}


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def read(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


def use(volume: Path) -> dict[str, str]:
    settle_filling(volume, volume.parent)
    fill_if_empty(volume, volume.parent / "root", "/www", volume.parent)
    return read(volume)


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    write(tmp_path / "root/www", FILES)
    (tmp_path / "root/www").chmod(0o750)
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


def test_containers_that_start_together_all_see_every_file(volume):
    inode = volume.stat().st_ino
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(use, [volume] * 4)) == [FILES] * 4
    assert (volume.stat().st_ino, volume.stat().st_mode & 0o777) == (inode, 0o750)


def test_a_power_cut_at_any_step_leaves_all_or_nothing(volume, monkeypatch):
    disks, flushed, rename = [], [], os.rename

    def cut_power() -> None:
        disks.append(shutil.copytree(volume, volume.with_name(f"disk{len(disks)}")))
        if not flushed:
            write(disks[-1], dict.fromkeys(read(disks[-1]), ""))

    with monkeypatch.context() as patch:
        patch.setattr(volume_filling, "flush_tree", lambda path: (cut_power(), flushed.append(path)))
        patch.setattr(os, "rename", lambda *paths: (rename(*paths), cut_power()))
        use(volume)
    assert len(disks) > len(FILES)
    for disk in disks:
        settle_filling(disk, disk.parent)
        assert read(disk) in ({}, FILES)
        assert use(disk) == FILES
        assert not (disk / STAGING).exists()


def test_a_failed_copy_leaves_the_volume_empty(volume, monkeypatch):
    run = subprocess.run
    monkeypatch.setattr(subprocess, "run", lambda words, **options: run([*words[:-1], "/absent", words[-1]], **options))
    with pytest.raises(ShoalError, match="cannot fill the volume for /www"):
        use(volume)
    assert not list(volume.iterdir())


@pytest.mark.parametrize("attempt", [COMPLETE, "partial"])
def test_what_a_container_has_written_since_is_kept(volume, attempt):
    write(volume, {f"{STAGING}/{attempt}/index.html": "hello", "index.html": "mine"})
    assert use(volume) == {"index.html": "mine"}


def test_a_link_in_place_of_the_staging_directory_is_not_followed(volume, tmp_path):
    write(tmp_path / "other" / COMPLETE, FILES)
    (volume / STAGING).symlink_to(tmp_path / "other")
    use(volume)
    assert read(tmp_path / "other" / COMPLETE) == FILES
