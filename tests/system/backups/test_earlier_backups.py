"""What the first release with backups has saved can be restored, after an upgrade and on a new host."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.releases import WITH_BACKUPS, all_are_well, source_of, upgrade
from tests.system.test_upgrade import shoal_of_today
from tests.system.volumes.ledger import create_db, create_repository, files_of, task_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root


# that release took quotes and spaces for a part of the password
@pytest.mark.parametrize("password", ['"in quotes"', "with a space "])
def test_volumes_and_state_are_restored(tmp_path: Path, password: str) -> None:
    repository, settings = tmp_path / "repository", tmp_path / "backups.env"
    repository.mkdir()
    with running_lab(1, 0, environment={"PYTHONPATH": str(source_of(WITH_BACKUPS, tmp_path))}) as lab:
        node = lab.node("m1")
        settings.write_text(create_repository(node, "backups", repository, password))
        create_db(node, "--backup-repository", "backups")
        (files_of(node) / "row").write_text("saved")
        node.shoal("swarm", "update", "--backup-repository", "backups")
        node.shoal("volume", "backup", "data")
        node.shoal("volume", "backup", "--swarm")
        written = set(repository.glob("snapshots/*"))

        (files_of(node) / "row").write_text("later")
        upgrade(lab, node)
        wait_for(lambda: all_are_well(node), "the node is ready", 60)
        shoal_of_today(node, "volume", "rehearse", "data")
        shoal_of_today(node, "volume", "restore", "data")
        assert (files_of(node) / "row").read_text() == "saved"
    for path in set(repository.glob("snapshots/*")) - written:
        path.unlink()

    with running_lab(1, 0) as lab:
        node = lab.node("m1")
        node.docker("swarm", "leave", "--force")
        addresses = ("--advertise-addr", node.address, "--listen-addr", "0.0.0.0:2377")
        node.shoal("swarm", "restore", "--repository", *addresses, str(settings))
        node.shoal("volume", "restore", "--node", "self", "data")
        task_of(node)
        assert (files_of(node) / "row").read_text() == "saved"
        node.shoal("volume", "backup", "data")
