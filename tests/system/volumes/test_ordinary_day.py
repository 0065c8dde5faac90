"""One swarm goes through a move, a drain, backups and a restore, with the real rsync and restic."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.volumes import trees
from tests.system.volumes.ledger import (
    create_db,
    create_repository,
    files_of,
    findings,
    listed,
    node_of,
    refusal,
    task_of,
    wait_for_log,
)

pytestmark = pytest.mark.root


def test_a_volume_moves_and_comes_back_from_its_backup(tmp_path: Path) -> None:
    with running_lab(1, 1) as lab:
        m1 = lab.node("m1")
        home = node_of(lab, m1, create_db(m1))
        other = next(node for node in lab.nodes if node.name != home.name)
        wait_for_log(home, ["start"])
        trees.plant(files_of(home))
        planted = trees.describe(files_of(home))

        assert f"Moved data to {other.name}" in m1.shoal("volume", "move", "data", other.name).stdout
        wait_for_log(other, ["start", "end", "start"])
        assert trees.describe(files_of(other)) == planted
        assert trees.has_hole(files_of(other))
        assert other.request("GET", "/volumes/data")[1]["Labels"] == {"owner": "tests"}
        rows = [(row["Node"], row["Service"], row["Status"].partition(",")[0]) for row in listed(m1)]
        assert rows == [(other.name, "db", ""), (home.name, "", "outdated")]
        assert home.request("GET", "/volumes/data")[0] == 404

        assert f"Node {other.name} is empty" in m1.shoal("node", "drain", "--wait", other.name).stdout
        assert not other.docker("ps", "-q").stdout
        wait_for_log(home, ["start", "end"] * 2 + ["start"])
        m1.docker("node", "update", "--availability", "active", other.name)

        create_repository(m1, "backups", tmp_path)
        m1.shoal(
            "service",
            "update",
            "--detach",
            "--no-resolve-image",
            "--backup-repository",
            "backups",
            "--backup-consistency",
            "stop",
            "--backup-check",
            "grep end /data/log",
            "db",
        )
        assert "Saved the files of data" in m1.shoal("volume", "backup", "data").stdout
        wait_for_log(home, ["start", "end"] * 3 + ["start"])
        assert [level for level, _ in findings(m1, "backup of db.1")] == ["good"]
        assert listed(m1)[0]["LastBackup"].endswith("ago")
        assert "the check command succeeds" in m1.shoal("volume", "rehearse", "--node", other.name, "data").stdout

        m1.shoal("swarm", "update", "--backup-repository", "backups")
        assert "Saved the swarm's state" in m1.shoal("volume", "backup", "--swarm").stdout

        (files_of(home) / "shared").unlink()
        before = task_of(m1)
        create_repository(m1, "wrong", tmp_path, "guessed")
        assert "wrong password" in refusal(m1, "volume", "restore", "--repository", "wrong", "data")
        assert task_of(m1)["ID"] == before["ID"]
        assert f"Restored data on {other.name}" in m1.shoal("volume", "restore", "--node", other.name, "data").stdout
        # the backup was taken between a stop and the next start
        wait_for_log(other, ["start", "end"] * 3 + ["start"])
        assert trees.describe(files_of(other)) == planted
        assert node_of(lab, m1, task_of(m1)).name == other.name
