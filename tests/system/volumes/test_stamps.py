"""Real nodes notice data that isn't current, also after an upgrade from earlier releases."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests import standby_switch
from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, all_are_well, source_of, upgrade
from tests.system.swarm import get
from tests.system.volumes.ledger import create_db, create_repository, files_of, refusal, task_of, wait_for_log
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def alarms(manager: LabNode) -> str:
    return " ".join(each["Text"] for each in get(manager, "/shoal/status")["Alerts"] if each["Kind"] == "data")


def stop_db(manager: LabNode) -> None:
    manager.shoal("service", "scale", "--detach", "db=0")
    wait_for(lambda: not get(manager, "/tasks"), "the task is gone", 60)


def start_db(manager: LabNode) -> None:
    manager.shoal("service", "scale", "--detach", "db=1")


@pytest.mark.ci
def test_a_task_waits_for_older_or_emptied_data_until_it_is_back_or_accepted() -> None:
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        create_db(m1)
        wait_for_log(m1, ["start"])
        data, older, newer = files_of(m1), m1.data_root / "older", m1.data_root / "newer"
        subprocess.run(["cp", "-a", data, older], check=True)
        stop_db(m1)
        if standby_switch.IS_ON:
            # a mount can't be renamed
            subprocess.run(["cp", "-a", data, newer], check=True)
            subprocess.run(["cp", "-aT", older, data], check=True)
        else:
            data.rename(newer)
            older.rename(data)
        start_db(m1)
        wait_for(lambda: "has gone back in time" in alarms(m1), "the older copy is reported")
        subprocess.run(["cp", "-aT", newer, data], check=True)
        wait_for_log(m1, ["start", "end", "start"])
        stop_db(m1)
        (data / "log").unlink()
        start_db(m1)
        wait_for(lambda: "has been emptied" in alarms(m1), "the empty volume is reported")
        m1.shoal("volume", "accept", "data")
        task_of(m1)
        wait_for_log(m1, ["start"])
        assert not alarms(m1)


def test_an_upgrade_restarts_nothing_and_alarms_nobody(tmp_path: Path) -> None:
    (repository := tmp_path / "repository").mkdir()
    with running_lab(3, 1, environment={"PYTHONPATH": str(source_of(PREVIOUS, tmp_path))}) as lab:
        m1, m2, m3, w1 = map(lab.node, ("m1", "m2", "m3", "w1"))
        create_repository(m1, "backups", repository)
        create_db(m1, "--home", "w1", "--backup-repository", "backups")
        m1.shoal("volume", "backup", "data")

        def wait_for_nodes() -> None:
            wait_for(lambda: m1.request("GET", "/nodes")[0] == 200 and all_are_well(m1), "all are back", 60)
            wait_for(lambda: "not answer" not in m1.shoal("volume", "ls", "--swarm").stdout, "all have sessions", 60)

        # the volume goes from old nodes to new ones and back, under whichever release leads
        for node, target in ((m2, m2), (m3, m1), (m1, w1), (w1, m3)):
            before = task_of(m1)
            upgrade(lab, node)
            wait_for_nodes()
            assert (task_of(m1)["ID"], alarms(m1)) == (before["ID"], "")
            m1.shoal("volume", "move", "data", target.name)
            assert not alarms(m1)
        if standby_switch.IS_ON:
            return  # nobody can replace a pooled volume's directory
        stop_db(m1)
        shutil.rmtree(files_of(m3))
        files_of(m3).mkdir()
        assert "replaced" in refusal(m1, "volume", "backup", "data")
        m1.shoal("volume", "restore", "data")
        start_db(m1)
        wait_for_log(m3, ["start", "start"])
        assert not alarms(m1)
