"""The kernel ends a lease even if no process of Shoal does, and cuts nothing as long as the lease is renewed."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lib.units import parse_time_ns
from shoal.network.firewall.fence import TABLE
from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, source_of, upgrade
from tests.system.standby.copies import fails_over_by_itself, home_of, needs_btrfs, running_tasks
from tests.system.swarm import get
from tests.system.volumes.ledger import files_of
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
LEASE_SECONDS = 12
# one connection, whose lines are stored and sent back
SERVER = "exec nc -ll -p 80 -e tee -a /data/rows"
CLIENT = (
    "until nc -w 1 db 80 </dev/null; do sleep 0.2; done; while sleep 0.1; do echo row; done | nc db 80 >/answers/rows"
)


def start_shop(lab: Lab, answers: Path) -> LabNode:
    """Run a server and its neighbour on w1."""
    m1, home = lab.node("m1"), lab.node("w1")
    m1.shoal("swarm", "update", "--standby-failover", f"{LEASE_SECONDS}s")
    m1.docker("network", "create", "--driver", "overlay", "shop")
    create = ("service", "create", "--no-resolve-image", "--network", "shop", "--stop-grace-period", "0s")
    data = ("--mount", "src=data,dst=/data", "--label", "shoal.home=w1")
    m1.shoal(*create, "--name", "db", *data, "busybox", "sh", "-c", SERVER)
    beside = ("--mount", f"type=bind,src={answers},dst=/answers", "--constraint", "node.hostname==w1")
    m1.shoal(*create, "--name", "client", *beside, "busybox", "sh", "-c", CLIENT)
    wait_for(lambda: fails_over_by_itself(m1), "the host has its lease", 90)
    return home


def outlasts_a_lease(answers: Path) -> None:
    due_seconds = time.time() + LEASE_SECONDS + 3
    wait_for(lambda: (answers / "rows").stat().st_mtime > due_seconds, "it goes on answering", 4 * LEASE_SECONDS)


def pid_of_server(manager: LabNode) -> int:
    return running_tasks(manager, "db")[0]["Status"]["ContainerStatus"]["PID"]


def is_fenced(pid: int) -> bool:
    command = ["nsenter", f"--net=/proc/{pid}/ns/net", "nft", "list", "table", "inet", TABLE]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def keeper_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


@pytest.mark.parametrize(("end", "fate"), [("kill_daemon", signal.SIGKILL), ("stop", signal.SIGSTOP)])
def test_a_neighbours_open_connection_is_cut_before_the_successor_starts(tmp_path: Path, end: str, fate: int) -> None:
    with running_lab(3, 1) as lab:
        m1, home = lab.node("m1"), start_shop(lab, tmp_path)
        pid = pid_of_server(m1)
        keeper = keeper_of(pid)
        # as `systemctl restart nftables` does
        home.execute("nft", "flush", "ruleset")
        outlasts_a_lease(tmp_path)

        getattr(home, end)()
        os.kill(keeper, fate)
        successor = home_of(lab, m1, "db", other_than=home)
        container_id = running_tasks(m1, "db")[0]["Status"]["ContainerStatus"]["ContainerID"]
        started_at_ns = parse_time_ns(get(successor, f"/containers/{container_id}/json")["State"]["StartedAt"])
        assert is_fenced(pid), "the old server still runs"
        assert (tmp_path / "rows").stat().st_mtime_ns < started_at_ns
        assert (files_of(home) / "rows").stat().st_mtime_ns < started_at_ns

        if fate == signal.SIGSTOP:
            os.kill(keeper, signal.SIGCONT)
        home.start()
        wait_for(lambda: not Path(f"/proc/{pid}").exists(), "the old server has ended", 60)


def test_the_fence_ends_with_the_lease_and_with_the_release(tmp_path: Path) -> None:
    with running_lab(3, 1, environment={"PYTHONPATH": str(source_of(PREVIOUS, tmp_path))}) as lab:
        for node in lab.nodes:
            upgrade(lab, node)
            wait_for(
                lambda: lab.node("m1").docker("node", "ls", check=False).stdout.count("Ready") == 4, "all are up", 60
            )
        (answers := tmp_path / "answers").mkdir()
        m1, home = lab.node("m1"), start_shop(lab, answers)
        pid = pid_of_server(m1)
        assert is_fenced(pid)
        m1.shoal("swarm", "update", "--standby", "--standby-failover", "never")
        wait_for(lambda: not is_fenced(pid), "the fence is gone")
        m1.shoal("swarm", "update", "--standby-failover", f"{LEASE_SECONDS}s")
        wait_for(lambda: is_fenced(pid), "the fence is back")
        # this brings the lab's release back
        home.restart()
        outlasts_a_lease(answers)
        assert (pid_of_server(m1), is_fenced(pid)) == (pid, False)
