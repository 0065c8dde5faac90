"""Files that come back into a volume in use delete nothing, and follow no link."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from shoal.core.data.backups.paths import node_for_path, path_in_volume
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.transfer.merging import Merge
from shoal.engine.volumes.transfer.staging import StagingArea
from shoal.errors import Conflict, InvalidArgument
from shoal.lib.units import DAY_NS
from tests.unit.volumes.swarm import DataSwarm, spec_of


def fill(directory: Path, files: dict[str, str]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def contents(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


def merge(root: Path, saved: dict[str, str], *, is_in_use: bool = True) -> Merge:
    fill(root / "saved", saved)
    merging = Merge(root / "saved", lambda: root / "kept", is_in_use)
    merging.into(root / "volume")
    return merging


@pytest.mark.parametrize("is_other_filesystem", [False, True])
def test_newer_files_stay_and_replaced_ones_are_kept(tmp_path, monkeypatch, is_other_filesystem) -> None:
    rename = Path.rename

    def rename_within_filesystem(source: Path, target: Path) -> Path:
        if is_other_filesystem and source.is_relative_to(tmp_path / "saved"):
            raise OSError(errno.EXDEV, "another filesystem")
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", rename_within_filesystem)
    fill(tmp_path / "volume", {"a/same": "1", "a/edited": "new", "a/later": "3"})
    saved = {"a/same": "1", "a/edited": "old", "a/b/deleted": "4"}
    assert merge(tmp_path, saved).count == 2
    assert contents(tmp_path / "volume") == saved | {"a/later": "3"}
    assert contents(tmp_path / "kept") == {"a/edited": "new"}


def test_links_in_the_volume_are_not_followed(tmp_path) -> None:
    fill(tmp_path / "outside", {"file": "untouched"})
    fill(tmp_path / "volume", {})
    (tmp_path / "volume/file").symlink_to(tmp_path / "outside/file")
    (tmp_path / "volume/folder").symlink_to(tmp_path / "outside")
    merge(tmp_path, {"file": "saved"})
    with pytest.raises(Conflict, match="has folder as a folder"):
        merge(tmp_path, {"a": "1", "folder/file": "saved"})
    assert contents(tmp_path / "outside") == {"file": "untouched"}
    assert (tmp_path / "kept/file").is_symlink()
    assert not (tmp_path / "volume/a").exists(), "a refusal changes nothing"


@pytest.mark.parametrize(
    ("present", "saved"),
    [
        ({"shop.db": "new"}, {"shop.db": "SQLite format 3\0"}),
        ({"PG_VERSION": "17", "pg_wal/2": ""}, {"pg_wal/1": "old"}),
    ],
)
def test_a_running_database_keeps_its_files(tmp_path, present, saved) -> None:
    fill(tmp_path / "volume", present)
    with pytest.raises(Conflict, match="database that may be running"):
        merge(tmp_path, saved)
    assert contents(tmp_path / "volume") == present
    assert merge(tmp_path, saved, is_in_use=False).count == 1


def test_paths_and_nodes() -> None:
    swarm = DataSwarm(spec_of("db", "data", "/srv/uploads"))
    target = swarm.service("s-db").spec.task_template.container_spec.mounts[0].target
    for given in ("a/b", "./a//b/", "/a/b", f"{target}/a/b"):
        assert path_in_volume(swarm.view, "data", given) == "a/b"
    assert path_in_volume(swarm.view, "/srv/uploads", "/srv/uploads/a") == "a"
    for given in ("", ".", "/", target, "../a", "a/../../b"):
        with pytest.raises(InvalidArgument, match="inside data"):
            path_in_volume(swarm.view, "data", given)
    assert node_for_path(swarm.view, "data", None).id == "n1"
    with pytest.raises(Conflict, match="needs the node that has data"):
        node_for_path(swarm.view, "data", swarm.node("n2"))


def test_only_a_copy_that_has_moved_away_expires(tmp_path) -> None:
    area = StagingArea(tmp_path / ".copies", PoolPlaces(tmp_path))
    moved, replaced, other = (
        area.place_for_old("a", 1),
        area.place_for_replaced("a", 1),
        area.place_for_replaced("b", 1),
    )
    for place in (moved, replaced, other):
        place.mkdir()
    area.remove_expired(1000 * DAY_NS)
    assert (moved.exists(), replaced.exists()) == (False, True)
    assert (area.remove_copies(["a"]), replaced.exists(), other.exists()) == (1, False, True)
