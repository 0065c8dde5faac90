"""A task on shared storage is dead before its replacement starts."""

from __future__ import annotations

import itertools
import os
import signal
from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.swarm import get, tasks_of
from tests.system.volumes.ledger import QUICK, node_of, task_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root
# a directory of this machine is the storage that all nodes of the lab share
WRITER = "while true; do echo $TASK >>/shared/log; sleep 0.02; done"


def writers(log: Path) -> list[str]:
    """Return the tasks in the order of their writes, again whenever another one has written in between."""
    return [task for task, _ in itertools.groupby(log.read_text().split())] if log.exists() else []


def create_writer(manager, shared: Path, lease: str) -> dict:
    flags = ("--mount", f"type=bind,src={shared},dst=/shared", "--env", "TASK={{.Task.ID}}", "--failover", lease)
    flags += ("--constraint", "node.role==worker", "--stop-grace-period", "0s")
    manager.shoal("service", "create", *QUICK, "--name", "db", *flags, "busybox", "sh", "-c", WRITER)
    task = task_of(manager)
    wait_for(lambda: writers(shared / "log") == [task["ID"]], "it writes")
    return task


def test_a_hanging_daemon_does_not_keep_its_task_alive(tmp_path: Path) -> None:
    with running_lab(1, 2) as lab:
        m1 = lab.node("m1")
        first = create_writer(m1, tmp_path, "5s")
        node_of(lab, m1, first).freeze()
        second = task_of(m1, other_than=first)
        assert not Path(f"/proc/{first['Status']['ContainerStatus']['PID']}").exists()
        wait_for(lambda: second["ID"] in writers(tmp_path / "log"), "the replacement writes")
        assert writers(tmp_path / "log") == [first["ID"], second["ID"]]


def test_a_lease_outlasts_short_faults_and_ends_with_long_ones(tmp_path: Path) -> None:
    with running_lab(3, 2) as lab:
        m1, log = lab.node("m1"), tmp_path / "log"
        seen = [create_writer(m1, tmp_path, "20s")]
        home = node_of(lab, m1, seen[0])
        for node in (home, m1):
            node.kill_daemon()
            node.start()
            wait_for(lambda: m1.request("GET", "/nodes")[0] == 200 and all_are_well(m1), "all are back", 60)
        assert task_of(m1)["ID"] == seen[0]["ID"]

        # a new keeper knows the lease, and the node is cut off
        (keeper,) = (each for each in Path("/proc").glob("[0-9]*") if is_keeper(each, home.exec_root))
        os.kill(int(keeper.name), signal.SIGKILL)
        lab.partition(home.name)
        seen.append(task_of(m1, other_than=seen[-1]))
        lab.heal()
        wait_for(lambda: all_are_well(m1), "all are back", 60)

        # the price: without a majority, the task is killed, and starts again with one
        pid = seen[-1]["Status"]["ContainerStatus"]["PID"]
        for name in ("m2", "m3"):
            lab.node(name).kill_daemon()
        wait_for(lambda: not Path(f"/proc/{pid}").exists(), "the task is killed", 60)
        lab.node("m2").start()
        wait_for(lambda: m1.request("GET", "/swarm")[0] == 200 and get(m1, "/info")["Swarm"]["ControlAvailable"], "led")
        seen.append(task_of(m1, other_than=seen[-1]))
        errors = {task["ID"]: task["Status"].get("Err", "") for task in tasks_of(m1, seen[0]["ServiceID"])}
        assert "lease" in errors[seen[1]["ID"]]

        m1.docker("service", "update", *QUICK, "--force", "db")
        seen.append(task_of(m1, other_than=seen[-1]))
        wait_for(lambda: seen[-1]["ID"] in writers(log), "the last one writes")
        assert writers(log) == [task["ID"] for task in seen]


def is_keeper(process: Path, exec_root: Path) -> bool:
    try:
        words = (process / "cmdline").read_text().split("\0")
    except OSError:
        return False
    return "shoal.engine.keeper" in words and str(exec_root) in words
