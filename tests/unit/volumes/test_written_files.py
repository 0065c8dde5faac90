"""What a node takes for a task's files in a volume, and how it hands them to another volume."""

import os
import time

import pytest

from shoal.engine.volumes.written_files import has_written_files, move_files
from shoal.lib.units import SECOND_NS


def put(path, text="x", *, is_old=False):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    if is_old:
        os.utime(path, (1, 1))
    return path


@pytest.mark.parametrize(
    ("name", "is_written"), [("a/b/dump.rdb", True), (".psql_history", False), ("mounted.conf", False)]
)
def test_only_files_of_the_task_count(tmp_path, name, is_written):
    of_image = put(tmp_path / "lib" / "index.js", is_old=True)
    (tmp_path / "empty").mkdir()
    times = (time.time_ns() - SECOND_NS, of_image.stat().st_ctime_ns)
    assert not has_written_files(tmp_path, *times, ())
    put(tmp_path / name)
    assert has_written_files(tmp_path, *times, {tmp_path / "mounted.conf"}) == is_written


def test_a_copy_that_keeps_its_times_counts(tmp_path):
    started_at_ns = put(tmp_path / "unpacked", is_old=True).stat().st_ctime_ns - 1
    assert has_written_files(tmp_path, started_at_ns, started_at_ns, ())


def test_moved_files_replace_others_and_follow_no_link(tmp_path):
    old, new, outside = tmp_path / "old", tmp_path / "new", tmp_path / "outside"
    for name in ("same", "folder/own", "link/own"):
        put(old / name, "kept")
    for path in (new / "same", new / "folder/other", outside / "own"):
        put(path, "other")
    (new / "link").symlink_to(outside)
    move_files(old, new)
    assert {(new / name).read_text() for name in ("same", "folder/own", "link/own")} == {"kept"}
    assert {path.read_text() for path in (new / "folder/other", outside / "own")} == {"other"}
