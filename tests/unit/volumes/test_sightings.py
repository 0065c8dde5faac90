"""What a node finds in real directories, with this process in the place of a container."""

import fcntl
import os
import sqlite3
from contextlib import closing

import pytest

from shoal.engine.volumes import sightings
from shoal.engine.volumes.sightings import find_databases, held_locks
from shoal.model.volumes.kinds import Sighting


@pytest.fixture(autouse=True)
def only_this_process(monkeypatch):
    monkeypatch.setattr(sightings, "pids_beside", lambda pid: [pid])


def make(root, *paths):
    for path in paths:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).mkdir() if path.endswith("/") else (root / path).touch()


def look(root, known=None, *, is_thorough=False):
    return find_databases(root, [(os.getpid(), str(root))], known or Sighting(), is_thorough)


def database(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    connection = sqlite3.connect(path)
    connection.execute("create table orders (number)")
    return closing(connection)


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        (("18/docker/PG_VERSION", "18/docker/base/", "18/docker/global/"), b"./18/docker"),
        (("ibdata1", "mysql/"), b"."),
        # what a visitor could upload
        (("PG_VERSION", "base", "global", "ibdata1", "mysql", "appendonlydir", "mnesia"), b""),
    ],
)
def test_a_server_is_known_by_its_directories(tmp_path, paths, expected):
    make(tmp_path, *paths)
    assert look(tmp_path).server_directory == expected


def test_a_database_among_many_uploads_is_found_and_stays_known(tmp_path):
    make(tmp_path, *(f"{number}/photo.jpg" for number in range(sightings.MAX_DIRECTORIES)))
    path = tmp_path / "0" / "deep" / "app.data"
    with database(path):
        assert look(tmp_path).database_file == b"0/deep/app.data"
    assert look(tmp_path) == Sighting()
    found = look(tmp_path, is_thorough=True)
    assert found.database_file == b"./0/deep/app.data"
    assert look(tmp_path, found) == found
    path.unlink()
    assert look(tmp_path, found) == Sighting()


def test_links_and_pipes_are_left_alone(tmp_path):
    volume = tmp_path / "volume"
    make(tmp_path, "volume/", "outside/ibdata1", "outside/mysql/")
    with database(tmp_path / "outside" / "app.db"):
        pass
    (volume / "folder").symlink_to(tmp_path / "outside")
    (volume / "app.db").symlink_to(tmp_path / "outside" / "app.db")
    os.mkfifo(volume / "pipe")
    assert look(volume, Sighting(server_directory=b"folder", database_file=b"folder/app.db")) == Sighting()


@pytest.mark.parametrize("take", [fcntl.flock, fcntl.lockf])
def test_only_locks_inside_the_mount_count(tmp_path, take):
    make(tmp_path, "data/lock", "data-2/lock")
    mounts = [(os.getpid(), str(tmp_path / "data"))]
    with (tmp_path / "data/lock").open("w") as inside, (tmp_path / "data-2/lock").open("w") as outside:
        take(outside, fcntl.LOCK_EX)
        assert held_locks(mounts) == frozenset()
        take(inside, fcntl.LOCK_EX)
        first = held_locks(mounts)
        assert len(first) == 1
        assert held_locks(mounts) == first
    assert held_locks(mounts) == frozenset()
