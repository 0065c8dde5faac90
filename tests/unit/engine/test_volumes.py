"""Volumes on disk: kept, removed in one step, taken up again by the next daemon."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.engine.volumes.node_volumes import volume_warnings
from shoal.errors import NotFound
from shoal.lib.clock import ManualClock
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Driver, Mount, VolumeOptions


def opened(root: Path) -> LocalVolumes:
    volumes = LocalVolumes(root, ManualClock())
    volumes.start_up()
    return volumes


def test_a_volume_is_there_after_a_restart_with_all_it_was_made_of(tmp_path: Path) -> None:
    first = opened(tmp_path)
    made = first.create("vol", {"type": "tmpfs", "device": "tmpfs"}, {"a": "b"})
    assert opened(tmp_path).get("vol") == made
    again = first.create("vol", {}, {"other": "label"})
    assert again == made, "a second request changes nothing"


def test_a_volume_has_its_directory_from_the_start(tmp_path: Path) -> None:
    volumes = opened(tmp_path)
    volumes.create("vol", {}, {})
    (volumes.path("vol") / "file").write_text("12345")
    assert opened(tmp_path).provide("vol") == volumes.path("vol")
    assert volumes.size_bytes("vol") == 5


def test_a_removed_volume_is_gone_with_its_data(tmp_path: Path) -> None:
    volumes = opened(tmp_path)
    volumes.create("vol", {}, {})
    (volumes.provide("vol") / "file").write_text("x")
    volumes.remove("vol")
    assert list(tmp_path.iterdir()) == []
    for call in (volumes.get, volumes.provide, volumes.remove):
        with pytest.raises(NotFound, match="get vol: no such volume"):
            call("vol")


def test_a_volume_whose_directory_is_gone_can_be_removed(tmp_path: Path) -> None:
    volumes = opened(tmp_path)
    volumes.create("vol", {}, {})
    shutil.rmtree(tmp_path / "vol")
    volumes.remove("vol")
    assert volumes.list() == ()


def test_what_a_crash_left_is_put_right(tmp_path: Path) -> None:
    (tmp_path / "old" / "_data").mkdir(parents=True)
    (tmp_path / "half").mkdir()
    (tmp_path / ".removed-gone" / "_data").mkdir(parents=True)
    volumes = opened(tmp_path)
    assert [volume.name for volume in volumes.list()] == ["old"], "what an earlier version wrote is a volume"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["old"]


def test_other_options_of_a_volume_that_exists_are_not_passed_over_in_silence(tmp_path: Path) -> None:
    local = opened(tmp_path)

    def asks_for(**options: str) -> ContainerConfig:
        how = VolumeOptions(driver_config=Driver(options=options))
        return ContainerConfig(
            name="c", image="x", mounts=(Mount(type="volume", source="vol", target="/v", volume_options=how),)
        )

    assert volume_warnings(asks_for(type="tmpfs", device="tmpfs"), local.list()) == ()  # it will be made so
    local.create("vol", {"type": "tmpfs", "device": "tmpfs"}, {})
    assert volume_warnings(asks_for(type="tmpfs", device="tmpfs"), local.list()) == ()
    assert volume_warnings(asks_for(), local.list()) == ()
    (warning,) = volume_warnings(asks_for(type="nfs", device=":/x"), local.list())
    assert "vol already exists with device=tmpfs type=tmpfs" in warning
    assert "device=:/x type=nfs is ignored" in warning
