"""Backups while one of the leader and the volume's node runs the last release without rehearsals."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.releases import all_are_well, source_of, upgrade
from tests.system.volumes.ledger import create_db, create_repository, files_of, refusal
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.long]
WITHOUT_REHEARSALS = "6c2896be"


@pytest.mark.parametrize(("first", "second"), [("m1", "w1"), ("w1", "m1")])
def test_backups_with_a_quoted_password_go_on_through_an_upgrade(tmp_path: Path, first: str, second: str) -> None:
    (repository := tmp_path / "repository").mkdir()
    with running_lab(1, 1, environment={"PYTHONPATH": str(source_of(WITHOUT_REHEARSALS, tmp_path))}) as lab:
        m1, rows = lab.node("m1"), files_of(lab.node("w1")) / "rows"
        create_repository(m1, "backups", repository, '"a phrase" ')
        create_db(m1, "--constraint", "node.hostname==w1", "--backup-repository", "backups")
        rows.write_text(saved := "before")
        m1.shoal("volume", "backup", "data")
        for name in (first, second):
            upgrade(lab, lab.node(name))
            wait_for(
                lambda: all_are_well(m1) and not m1.shoal("volume", "backups", "data", check=False).returncode,
                "the nodes are connected",
                60,
            )
            rows.unlink()
            m1.shoal("volume", "restore", "data")
            assert rows.read_text() == saved
            if name == "m1":
                storage = repository.rename(tmp_path / "unmounted")
                repository.mkdir()
                assert "is gone" in refusal(m1, "volume", "backup", "data")
                storage.rename(repository)
            rows.write_text(saved := name)
            m1.shoal("volume", "backup", "data")
