"""What a node with a pool does on a disk that is nearly full."""

from __future__ import annotations

import os
import shutil
import tarfile
from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.standby.copies import needs_btrfs
from tests.system.standby.test_copies import create_db, inside
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
MIB = 1 << 20


def as_on_a_busy_disk(programs: Path) -> dict[str, str]:
    """Return an environment in which a pool can't change its size while rsync is copying."""
    for name in ("rsync", "btrfs"):
        wrapper = programs / name
        wrapper.write_text(f'#!/bin/sh\nexec flock --no-fork {programs}/lock {shutil.which(name)} "$@"\n')
        wrapper.chmod(0o755)
    return {"PATH": f"{programs}:{os.environ['PATH']}"}


def test_copies_are_only_turned_off_if_the_data_can_leave_the_pool(tmp_path: Path) -> None:
    with running_lab(1, 0, has_disks=True, environment=as_on_a_busy_disk(tmp_path)) as lab:
        node = lab.node("m1")
        root = Path(get(node, "/info")["DockerRootDir"])
        node.shoal("swarm", "update", "--standby")
        create_db(node)
        inside(node, "fallocate -l 1200M /data/pages")
        rows = node.shoal("system", "df", "--format", "{{.Type}}={{.Size}}").stdout.splitlines()
        assert {"Pool: data=1.258GB", "Pool: others' copies=0B"} < set(rows)

        wait_for(lambda: get(node, "/system/df")["Pool"]["Unused"] > 1000 * MIB, "the pool has grown", 120)
        inside(node, "fallocate -l 800M /data/log")
        refused = node.shoal("swarm", "update", "--standby=false", check=False)
        assert "data can't leave the pool of m1" in refused.stderr
        assert get(node, "/shoal/standby")["IsOn"]

        inside(node, "rm /data/log")
        node.shoal("swarm", "update", "--standby=false")
        wait_for(lambda: not (root / "pool").exists(), "the data has left the pool", 180)
        assert (root / "volumes/data/_data/rows").read_text() == "a\n"


def test_an_image_that_fits_on_the_disk_is_loaded(tmp_path: Path) -> None:
    with running_lab(1, 0, has_disks=True) as lab:
        node = lab.node("m1")
        root = Path(get(node, "/info")["DockerRootDir"])
        node.shoal("swarm", "update", "--standby")
        create_db(node)
        # An archive stays beside its files. Together they take more than the host has.
        with (tmp_path / "large").open("wb") as file:
            file.writelines([os.urandom(MIB)] * 1200)
        assert shutil.disk_usage(root).free < 2400 * MIB
        with tarfile.open(tmp_path / "image.tar", "w") as archive:
            archive.add(tmp_path / "large", "large")
        (tmp_path / "large").unlink()
        node.docker("import", str(tmp_path / "image.tar"), "large", timeout=600)
        (tmp_path / "image.tar").unlink()
        inside(node, "echo b >>/data/rows; sync /data/rows")
