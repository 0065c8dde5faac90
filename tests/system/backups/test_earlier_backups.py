"""What each release has saved in a repository can be restored on a new host."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.saved import ROWS, WITH_REPOSITORIES, repository_settings, unpack
from tests.system.lab import running_lab
from tests.system.volumes.ledger import files_of, task_of

pytestmark = pytest.mark.root


@pytest.mark.parametrize("version", WITH_REPOSITORIES)
def test_volumes_and_state_are_restored(tmp_path: Path, version: str) -> None:
    unpack(version, tmp_path)
    settings = tmp_path / "backups.env"
    settings.write_text(repository_settings(tmp_path / "repository"))
    with running_lab(1, 0) as lab:
        node = lab.node("m1")
        node.docker("swarm", "leave", "--force")
        addresses = ("--advertise-addr", node.address, "--listen-addr", "0.0.0.0:2377")
        node.shoal("swarm", "restore", "--repository", *addresses, str(settings))
        node.shoal("node", "rm", "--force", "w1")
        # the images weren't saved, and this machine's busybox may be another
        node.shoal("service", "update", "--detach", "--force", "--image", "busybox", "shop_db")
        node.shoal("volume", "restore", "--node", "self", "shop_data")
        task_of(node, "shop_db")
        assert (files_of(node, "shop_data") / "rows").read_text() == ROWS
        node.shoal("volume", "backup", "shop_data")
        node.shoal("volume", "rehearse", "shop_data")
