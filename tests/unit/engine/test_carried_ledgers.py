"""A copy of a folder brings its ledgers to another node."""

import shutil

import msgspec
import pytest

from shoal.engine.project_files.carried_ledgers import CarriedLedgers
from shoal.engine.project_files.filled_mount import FilledMount, ledger_name
from shoal.model.base import replace
from tests.unit.engine.test_filled_mount import Node

FIRST = {"index": "1", "removed": "1", "installer": "1", "settings": "1"}
SECOND = {"index": "2", "added": "2", "installer": "1", "settings": "1"}


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.lib.disk.syscalls.syncfs", lambda _: None)
    monkeypatch.setattr("os.fsync", lambda _: None)
    old, new = Node(tmp_path / "old", "site/app"), Node(tmp_path / "new", "site/app")
    old.start(old.release(5, FIRST))
    (old.folder / "installer").unlink()
    for name in ("settings", "upload"):
        (old.folder / name).write_text("theirs")
    return old, new


def back_up(node, folder="site/app"):
    copy = node.top / "copy"
    shutil.copytree(node.top / folder, copy / "data")
    CarriedLedgers(node.data_root).pack(str(node.top / folder), copy)
    return copy


def restore(copy, node, folder="site/app"):
    if (node.top / folder).exists():
        (node.top / folder).rename(node.top / "replaced")
    shutil.copytree(copy / "data", node.top / folder)
    CarriedLedgers(node.data_root).adopt(str(node.top / folder), copy)


def test_a_move_changes_nothing(nodes):
    old, new = nodes
    restore(back_up(old), new)
    new.start(new.release(5, FIRST))
    assert (new.files, new.mount.ledger().left) == (old.files, ())


@pytest.mark.parametrize("folder", ["site/app", "site"])
@pytest.mark.parametrize("number", [1, 9], ids=["older", "newer"])
@pytest.mark.parametrize("has_run_here", [False, True])
def test_a_restored_folder_gets_the_current_release_and_keeps_what_the_service_did(nodes, folder, number, has_run_here):
    old, new = nodes
    current = new.release(number, SECOND)
    if has_run_here:
        new.start(current)
    restore(back_up(old, folder), new, folder)
    new.start(current)
    assert new.files == {"index": "2", "added": "2", "settings": "theirs", "upload": "theirs"}
    assert not new.mount.ledger().left


def test_a_ledger_of_shoal_0_6_travels_too(nodes):
    old, new = nodes
    file = old.data_root / "project-files" / ledger_name(str(old.folder))
    file.write_bytes(msgspec.msgpack.encode(replace(old.mount.ledger(), source="")))
    restore(back_up(old), new)
    assert new.mount.is_current(new.release(5, FIRST)[0])


def test_a_backup_without_a_ledger_names_the_files_that_differ(nodes):
    old, new = nodes
    new.start(current := new.release(9, SECOND))
    shutil.rmtree((copy := back_up(old)) / "ledgers")
    restore(copy, new)
    new.start(current)
    assert new.mount.ledger().left == ("index", "settings")


def test_only_ledgers_about_the_copied_files_travel(nodes):
    old, _ = nodes
    ledgers = CarriedLedgers(old.data_root)
    FilledMount(old.data_root, f"{old.folder}2", "app2").fill(*old.release(6, FIRST), may_write=True)
    assert ledgers.names_for(str(old.folder)) == [ledger_name(str(old.folder))]
    shutil.copytree(old.folder.rename(old.top / "replaced"), old.folder)
    assert not ledgers.names_for(str(old.folder))


def test_a_release_during_a_live_backup_leaves_it_without_the_ledger(nodes):
    old, new = nodes
    copy = back_up(old)
    old.start(old.release(6, SECOND))
    CarriedLedgers(old.data_root).drop_outdated(copy)
    restore(copy, new)
    assert not new.mount.ledger().sent
