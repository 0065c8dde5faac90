"""What a node prepares for a mount, and what is left for the start of the task."""

import errno
import os
from pathlib import Path

import pytest

from shoal.engine.project_files import staging
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.engine.project_files.locks import TreeLocks
from shoal.engine.project_files.tree import Tree
from shoal.model.base import replace
from shoal.model.containers.project_files import Filling, SentFiles

OWNER = os.getuid(), os.getgid()


class Node:
    def __init__(self, top, folder="app"):
        self.top, self.folder, self.data_root = top, top / folder, top / "data"
        self.data_root.mkdir(parents=True, exist_ok=True)
        self.mount = FilledMount(self.data_root, str(self.folder), "app")

    def release(self, number, files):
        origin = self.top / f"release-{number}"
        for path, text in files.items():
            (origin / path).parent.mkdir(parents=True, exist_ok=True)
            (origin / path).write_text(text)
        sent = SentFiles(name="app", content=str(number))
        return Filling(target="/app", files=sent, image_id="", created_at_ns=number), origin, OWNER

    def start(self, release):
        self.mount.fill(*release, may_write=True)

    @property
    def files(self):
        return {
            str(each.relative_to(self.folder)): each.read_text() for each in self.folder.rglob("*") if each.is_file()
        }


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.lib.disk.syscalls.syncfs", lambda _: None)
    monkeypatch.setattr("os.fsync", lambda _: None)
    return Node(tmp_path)


@pytest.fixture(params=["same filesystem", "other filesystem"])
def any_node(request, node, monkeypatch):
    if request.param == "other filesystem":
        monkeypatch.setattr(staging.Staging, "can_serve", lambda *_: False)
    return node


def test_a_prepared_start_doesnt_read_the_image(node):
    before = {}
    for number, files in enumerate([{"a": "1", "b/c": "1", "d": "1"}, {"a": "2", "b/c": "1", "e/f": "2"}], 1):
        release = node.release(number, files)
        node.mount.prepare(*release)
        assert node.files == before
        release[1].rename(node.top / f"gone-{number}")
        node.start(release)
        assert node.files == (before := files)
    assert not list(node.data_root.glob("project-files/staged/*"))


def test_what_the_service_does_after_the_preparation_counts(any_node):
    node = any_node
    node.start(node.release(1, {"a": "1", "b": "1", "c": "1"}))
    (node.folder / "c").write_text("theirs")
    release = node.release(2, {"a": "2", "c": "2", "new/d": "2"})
    node.mount.prepare(*release)
    (node.folder / "new").mkdir()
    for path, text in {"a": "theirs", "b": "theirs", "c": "1", "new/upload": "theirs"}.items():
        (node.folder / path).write_text(text)
    node.start(release)
    assert node.files == {"a": "theirs", "b": "theirs", "c": "2", "new/d": "2", "new/upload": "theirs"}
    assert sorted(node.mount.ledger().left) == ["a", "b"]


def test_copies_for_another_release_arent_used(node):
    node.mount.prepare(*node.release(1, {"a": "1", "b": "1"}))
    node.start(node.release(2, {"a": "2"}))
    assert node.files == {"a": "2"}


@pytest.mark.parametrize("is_first", [True, False])
def test_a_power_cut_before_the_flush_leaves_no_short_file(any_node, monkeypatch, is_first):
    node = any_node
    if not is_first:
        node.start(node.release(1, {"a": "1"}))
    before, release = node.files, node.release(2, {"a": "2", "b/c": "2"})

    def lose_what_is_unflushed(_):
        for file in node.top.rglob("*"):
            if file.is_file() and not file.is_relative_to(release[1]) and file.read_bytes() == b"2":
                file.write_text("")
        # nothing cleans up after a power cut
        patch.setattr(Tree, "remove_all", lambda _: None)
        patch.setattr(staging.Staging, "discard", lambda _: None)
        raise OSError(errno.EIO, "power cut")

    def prepare_and_start():
        node.mount.prepare(*release)
        node.start(release)

    with monkeypatch.context() as patch:
        patch.setattr("shoal.lib.disk.syscalls.syncfs", lose_what_is_unflushed)
        with pytest.raises(OSError, match="power cut"):
            prepare_and_start()
    assert {path: text for path, text in node.files.items() if not path.startswith(".shoal")} == before
    node.start(release)
    assert (node.files, node.mount.ledger().left) == ({"a": "2", "b/c": "2"}, ())
    assert not list(node.top.rglob(".shoal*"))


def test_the_number_of_flushes_doesnt_grow_with_the_files(any_node, monkeypatch):
    flushes = []
    monkeypatch.setattr("shoal.lib.disk.syscalls.syncfs", flushes.append)
    monkeypatch.setattr("os.fsync", flushes.append)
    any_node.start(any_node.release(1, {str(number): "1" for number in range(30)}))
    assert len(any_node.files) == 30
    assert len(flushes) <= 6


def test_a_single_file_is_filled_and_updated(any_node):
    for number in (1, 2):
        filling, origin, owner = any_node.release(number, {"a": str(number)})
        any_node.mount.prepare(filling, origin / "a", owner)
        any_node.start((filling, origin / "a", owner))
        assert any_node.folder.read_text() == str(number)


def test_files_reach_a_filesystem_inside_the_folder(node, monkeypatch):
    rename = os.rename

    def rename_within_folders(old, new, **folders):
        if folders and folders["src_dir_fd"] != folders["dst_dir_fd"]:
            raise OSError(errno.EXDEV, "another filesystem")
        rename(old, new, **folders)

    monkeypatch.setattr("os.rename", rename_within_folders)
    node.start(node.release(1, {"a": "1", "b/c": "1"}))
    assert node.files == {"a": "1", "b/c": "1"}


@pytest.mark.root
def test_the_start_corrects_the_owner_that_was_expected(node):
    filling, origin, _ = node.release(1, {"a": "1", "b/c": "1"})
    node.mount.prepare(filling, origin, (7, 7))
    node.start((filling, origin, (8, 9)))
    assert {(each.stat().st_uid, each.stat().st_gid) for each in (node.folder, *node.folder.rglob("*"))} == {(8, 9)}


def test_only_folders_inside_each_other_wait():
    locks = TreeLocks()
    with locks.holding(Path("/a/b")):
        assert [locks.is_free(Path(each)) for each in ("/a", "/a/b", "/a/b/c", "/a/bc")] == [False, False, False, True]
    assert locks.is_free(Path("/a"))


@pytest.mark.parametrize("oddity", ["none", "link", "pipe", "mode"])
def test_a_first_fill_has_only_what_a_signature_can_say(node, oddity):
    release = node.release(1, {"a": "1"})
    (release[1] / "a").chmod(0o4775 if oddity == "mode" else 0o755)
    if oddity == "link":
        (release[1] / "away").symlink_to("../outside")
    if oddity == "pipe":
        os.mkfifo(release[1] / "pipe")
    node.start(release)
    assert {each.name: each.lstat().st_mode & 0o7777 for each in node.folder.iterdir()} == {"a": 0o755}


def test_a_task_that_was_prepared_before_an_undo_doesnt_write_its_files(node):
    first, undone = node.release(1, {"a": "1"}), node.release(2, {"a": "2"})
    node.start(first)
    node.start((replace(first[0], created_at_ns=3), *first[1:]))
    node.start(undone)
    assert node.files == {"a": "1"}


def test_owners_that_were_set_on_purpose_reach_only_the_projects_files(node, monkeypatch):
    given = {}
    monkeypatch.setattr(Tree, "give", lambda _tree, path, owner: given.update({path: owner}))

    def start(number, owners):
        filling, origin, owner = node.release(number, {"a": "1", "cache/b": "1"})
        node.start((replace(filling, files=replace(filling.files, owners=owners)), origin, owner))

    start(1, {"cache": (33, 33)})
    (node.folder / "cache/theirs").write_text("1")
    assert {path for path, owner in given.items() if owner == (33, 33)} == {"cache", "cache/b"}
    given.clear()
    start(2, {"cache": (33, 33)})
    assert not given
    start(3, {})
    assert given == {"cache": OWNER, "cache/b": OWNER}


def test_a_first_fill_leaves_the_copying_to_cp(node, monkeypatch):
    monkeypatch.setattr("shoal.engine.project_files.tree._copy_content", lambda *_: pytest.fail("Python has copied"))
    node.start(node.release(1, {"a": "1", "b/c": "1"}))
    assert node.files == {"a": "1", "b/c": "1"}
