"""A restore replaces all its volumes and folders or none, wherever it is interrupted."""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from shoal.agent.gates import StartGates
from shoal.agent.stamps import DataStamps
from shoal.agent.volumes import switch
from shoal.agent.volumes.staging import StagedCopies
from shoal.engine.project_files.carried_ledgers import CarriedLedgers
from shoal.engine.volumes import local_volumes
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.errors import Conflict, Unavailable
from shoal.lib.clock import ManualClock
from shoal.model.volumes.calls import AdoptCopies

BEFORE, AFTER = ["old", None, "old", None, "old"], ["new"] * 5


class Node:
    """Has two volumes and a folder, lacks one of each, and has a copy for all five."""

    def __init__(self, root: Path) -> None:
        self.root, self.clock = root / "volumes", ManualClock()
        self.root.mkdir(parents=True)
        self.names = ("data", "lost", str(root / "uploads"), str(root / "gone"), "wal")
        self.paths = [Path(name) if "/" in name else self.root / name / "_data" for name in self.names]
        self.start()
        for name in ("data", "wal"):
            self.local.create(name, {}, {})
        for name, path, content in zip(self.names, self.paths, BEFORE, strict=True):
            (self.places.of_move("m") / copy_name(name) / "_data" / "new").mkdir(parents=True)
            if content:
                (path / content).mkdir(parents=True)

    def start(self) -> None:
        self.local = local_volumes.LocalVolumes(self.root, self.clock)
        self.local.start_up()
        engine = SimpleNamespace(volumes=NodeVolumes(self.local, Mock(recorded=dict), list, Mock()), list=list)
        engine.ledgers = CarriedLedgers(self.root.parent)
        self.places = StagedCopies(self.local.copies_root, self.local.pool, self.clock)
        parts = SimpleNamespace(
            clock=self.clock, gates=StartGates(engine, self.clock), stamps=DataStamps(engine, self.clock)
        )
        self.switch = switch.VolumeSwitch(engine, parts, self.places)
        asyncio.run(self.places.sweep())

    def restore(self) -> list[str | None] | None:
        """Return the contents that the answer promises, None if the leader must ask again."""
        try:
            asyncio.run(self.switch.adopt(AdoptCopies(move_id="m", volumes=self.names, replaces=True)))
        except Unavailable:
            return None
        except (Conflict, OSError):
            return BEFORE
        return AFTER

    def contents(self) -> list[str | None]:
        return [next(path.iterdir()).name if path.exists() else None for path in self.paths]


def break_disk(patch: pytest.MonkeyPatch, steps: range) -> itertools.count:
    """Make these of the coming renames and flushes fail; return their counter."""
    numbers = itertools.count()

    def failing(function):
        def call(*arguments):
            if next(numbers) in steps:
                raise OSError(errno.EIO, "the disk has failed")
            return function(*arguments)

        return call

    for owner, name in ((Path, "rename"), (os, "fsync"), (local_volumes, "exchange")):
        patch.setattr(owner, name, failing(getattr(owner, name)))
    return numbers


@pytest.mark.parametrize(("failures", "restarts"), [(1, False), (1000, False), (1000, True)])
def test_the_answer_tells_which_data_the_node_has(tmp_path, monkeypatch, failures, restarts) -> None:
    monkeypatch.setattr(switch, "flush", Mock())
    monkeypatch.setattr(os, "fsync", Mock())
    for step in itertools.count():
        node = Node(tmp_path / str(step))
        with monkeypatch.context() as patch:
            numbers = break_disk(patch, range(step, step + failures))
            promised = node.restore()
        assert promised in (None, node.contents()), step
        if restarts:
            node.clock.advance(48 * 3600)
            node.start()
        assert node.restore() == node.contents(), step
        assert promised in (None, node.contents()), step
        if next(numbers) <= step:
            break
    assert step > len(node.names)
    assert promised == AFTER
    assert list(node.places.staging_area.replaced_copies()), "they stay, also after two days"


@pytest.mark.parametrize("arrival", ["_data", "file/file"], ids=["restore", "move"])
@pytest.mark.parametrize("present", ["nothing", "file", "folder"])
def test_a_single_file_replaces_only_a_file(tmp_path, monkeypatch, arrival, present) -> None:
    monkeypatch.setattr(switch, "flush", Mock())
    node, path = Node(tmp_path), tmp_path / "shop.db"
    copy = node.places.of_move("m") / copy_name(str(path))
    (copy / arrival).parent.mkdir(parents=True)
    (copy / arrival).write_text("new")
    if arrival != "_data":
        (copy / "_data").mkdir()
    if present == "file":
        path.write_text("old")
    if present == "folder":
        (path / "old").mkdir(parents=True)
    node.names = (str(path),)
    if present == "folder":
        assert (node.restore(), (path / "old").is_dir()) == (BEFORE, True)
    else:
        assert (node.restore(), path.read_text()) == (AFTER, "new")
        assert [each.read_text() for each in tmp_path.glob("shop.db.old-*")] == ["old"] * (present == "file")


def test_a_single_file_is_an_obstacle_unless_the_leader_knows_better(tmp_path) -> None:
    (file := tmp_path / "shop.db").write_text("rows")
    os.mkfifo(pipe := tmp_path / "pipe")
    folders, paths = HostFolders(Node(tmp_path).places.staging_area), (str(file), str(pipe))
    assert [bool(each.obstacle) for each in folders.survey(paths, True).folders] == [True, True]
    assert [bool(each.obstacle) for each in folders.survey(paths, True, allows_files=True).folders] == [False, True]
