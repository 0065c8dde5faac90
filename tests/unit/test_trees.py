"""Trees of any depth are walked, measured, packed and removed, with few descriptors and without leaving them."""

from __future__ import annotations

import io
import itertools
import os
import tarfile
from pathlib import Path

import pytest

from shoal.engine.files.changes import MAX_DEPTH, changes_of
from shoal.engine.files.copying import pack_tree
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import MAX_OPEN_DEPTH, remove_tree, size_of_tree, walk_path

# deeper than Python recurses, and than a path can be long
DEPTH = 2100


def dig(top: Path, depth: int) -> None:
    descriptor = os.open(top, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=descriptor)
        descriptor, above = os.open("d", os.O_RDONLY, dir_fd=descriptor), descriptor
        os.close(above)
    file = os.open("f", os.O_WRONLY | os.O_CREAT, dir_fd=descriptor)
    os.write(file, b"12345")
    os.close(file)
    os.close(descriptor)


def open_descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def test_a_deep_tree(tmp_path: Path) -> None:
    top, before = tmp_path / "top", open_descriptors()
    top.mkdir()
    dig(top, DEPTH)
    try:
        with walk_path(top) as entries:
            assert max(open_descriptors() for entry in entries if entry.name == "f") < before + MAX_OPEN_DEPTH + 5
        assert size_of_tree(top) == 5
        assert len(changes_of(top, (tmp_path,))) == MAX_DEPTH + 1
        output = io.BytesIO()
        pack_tree(top, output)
        with tarfile.open(fileobj=io.BytesIO(output.getvalue())) as archive:
            assert archive.getnames()[-1] == "d/" * DEPTH + "f"
    finally:
        remove_tree(top)
    assert not top.exists()
    assert open_descriptors() == before


def test_links_are_removed_not_followed(tmp_path: Path) -> None:
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "file").write_text("kept")
    (tmp_path / "top").mkdir()
    for link in (tmp_path / "top" / "link", tmp_path / "link"):
        link.symlink_to(tmp_path / "outside")
    for name in ("top", "link", "missing", "missing/too"):
        remove_tree(tmp_path / name)
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["file", "outside"]


def test_a_directory_that_is_moved_does_not_lead_the_walk_out(tmp_path: Path) -> None:
    (tmp_path / "top").mkdir()
    dig(tmp_path / "top", MAX_OPEN_DEPTH + 5)

    def walk_while_moving() -> None:
        with walk_path(tmp_path / "top") as entries:
            for entry in entries:
                if entry.name == "f":
                    (tmp_path / "top" / ("d/" * (MAX_OPEN_DEPTH + 3))).rename(tmp_path / "moved")

    with pytest.raises(OSError, match="was moved"):
        walk_while_moving()


@pytest.mark.root
def test_what_is_mounted_in_a_tree_is_not_removed(tmp_path: Path) -> None:
    for name in ("data", "top/mounted"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "data" / "file").write_text("kept")
    syscalls.mount(str(tmp_path / "data"), tmp_path / "top/mounted", "", syscalls.MS_BIND, "")
    try:
        with pytest.raises(OSError, match="busy"):
            remove_tree(tmp_path / "top")
    finally:
        syscalls.unmount(tmp_path / "top/mounted")
    assert (tmp_path / "data" / "file").exists()


def _write_after_each_listing(monkeypatch, directory, names):
    """Let another program create the next of these files whenever the directory has just been listed."""
    listdir, inode = os.listdir, directory.stat().st_ino

    def list_and_write(descriptor):
        listed = listdir(descriptor)
        if os.fstat(descriptor).st_ino == inode and (name := next(names, None)):
            (directory / name).touch()
        return listed

    monkeypatch.setattr(os, "listdir", list_and_write)


def test_a_tree_is_removed_although_a_program_writes_its_last_files_meanwhile(tmp_path, monkeypatch):
    directory = tmp_path / "probe" / "prober"
    directory.mkdir(parents=True)
    (directory / "process.json").touch()
    _write_after_each_listing(monkeypatch, directory, iter(["runc.log", ".pid", "pid"]))
    remove_tree(directory.parent)
    assert not directory.parent.exists()


def test_the_removal_of_a_tree_that_keeps_growing_fails(tmp_path, monkeypatch):
    (tmp_path / "first").touch()
    _write_after_each_listing(monkeypatch, tmp_path, map(str, itertools.count()))
    with pytest.raises(OSError, match="not empty"):
        remove_tree(tmp_path)
