"""Real hosts whose disks fail, whose memory runs out, and that pause."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab import sickness
from shoal.lab.node import LabNode
from tests.suite.evidence import OF_SICK_DISKS
from tests.system.debian_images import import_stand_in
from tests.system.lab import managers_in, nodes, running_lab
from tests.system.status.webhook_receiver import URL, Received
from tests.system.swarm import get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

PATIENCE_SECONDS = 120
VOLUME = "--mount=src=data,dst=/data"
# its mapped file stands for the pages of a program, which it needs all the time
PAGING = (
    "python3",
    "-c",
    """import mmap, os, random
with open("/data/pages", "w+b") as file:
    for _ in range(40): file.write(os.urandom(1 << 20))
    os.fsync(file.fileno())
    pages = mmap.mmap(file.fileno(), 0)
while True: pages[random.randrange(len(pages))]""",
)


def create(manager: LabNode, name: str, script: str, *flags: str) -> str:
    made = manager.docker(
        "service", "create", "-d", "--no-resolve-image", "--name", name, *flags, "busybox", "sh", "-c", script
    )
    wait_for(lambda: running(manager, made.stdout.strip()), f"{name} runs", PATIENCE_SECONDS)
    return made.stdout.strip()


def await_alert(manager: LabNode, words: str) -> dict:
    def find() -> dict | None:
        code, status = manager.request("GET", "/shoal/status")
        return next((each for each in status["Alerts"] if words in each["Text"]), None) if code == 200 else None

    return wait_for(find, f"the status says: {words}", PATIENCE_SECONDS)


def test_a_leak_kills_its_own_workers_and_is_named() -> None:
    with running_lab(1, 0) as lab:
        (node,) = lab.nodes
        node.shoal("swarm", "update", "--notify-after", "4s")
        sickness.limit_memory(node, 100 << 20)
        create(node, "db", "mkfifo /f; exec dd if=/dev/zero bs=55M count=1 iflag=fullblock 1<>/f", VOLUME)
        worker = "dd if=/dev/zero bs=10M count=1 iflag=fullblock | sleep 999"
        create(node, "app", f"for _ in $(seq 8); do {worker} & sleep 0.1; done; wait")
        alert = await_alert(node, "killed processes of service app;")
        assert "--limit-memory SIZE app" in alert["Remedy"]
        assert len(node.docker("service", "ps", "-q", "db").stdout.split()) == 1


def test_a_leak_that_stops_short_of_a_kill_stalls_nobody_for_long() -> None:
    with running_lab(1, 0) as lab:
        (node,) = lab.nodes
        node.shoal("swarm", "update", "--notify-after", "4s")
        sickness.limit_memory(node, 200 << 20)
        import_stand_in(node, "postgres:17")
        node.docker("service", "create", "-d", "--no-resolve-image", "--name=db", VOLUME, "postgres:17", *PAGING)
        holding = "sleep 5; mkfifo /f; exec dd if=/dev/zero bs=186M count=1 iflag=fullblock 1<>/f"
        create(node, "app", holding, "--restart-condition=none")
        alert = await_alert(node, "Shoal killed processes of service app;")
        assert "--limit-memory SIZE app" in alert["Remedy"]
        assert "OOM killed" in node.docker("service", "ps", "--no-trunc", "app").stdout
        assert len(node.docker("service", "ps", "-q", "db").stdout.split()) == 1


@pytest.mark.parametrize("condition", ["stalled", "read-only"])
@pytest.mark.logs_errors(*OF_SICK_DISKS)
def test_an_only_manager_reports_its_own_disk(tmp_path: Path, condition: str) -> None:
    received = Received(tmp_path)
    with running_lab(1, 0, has_disks=True) as lab, received.receiver(lab.nodes[0].command_line()):
        (node,) = lab.nodes
        create(node, "db", "while date; do sleep 1; done", VOLUME)
        node.docker("secret", "create", "hook", "-", input=URL)
        node.shoal("swarm", "update", "--notify", "json:hook")
        sickness.set_disk(node, condition)
        # a write that was under way ends the manager, which `status` then fails with
        told = ("node m1 takes no writes", "restarts as soon as its disk works")
        wait_for(
            lambda: any(each in str(node.request("GET", "/shoal/status")) for each in told),
            "status fails",
            PATIENCE_SECONDS,
        )
        wait_for(lambda: "takes no writes" in str(received.messages()), "the webhook is told", PATIENCE_SECONDS)


@contextlib.contextmanager
def frozen(node: LabNode) -> Iterator[None]:
    assert node.data_root.is_mount(), "it must be the lab's disk, not the machine's"
    subprocess.run(["fsfreeze", "--freeze", node.data_root], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", node.data_root], check=True)


@pytest.mark.logs_errors(*OF_SICK_DISKS)
def test_a_frozen_disk_and_a_folder_without_inodes() -> None:
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        database = create(
            manager,
            "db",
            "echo row >/data/row; while date; do sleep 1; done",
            VOLUME,
            "--init",
            "--constraint=node.role==worker",
        )
        # its volume moves to the new disk, which must not look like a loss
        sickness.set_disk(worker, "healthy")
        wait_for(lambda: running(manager, database), "it runs again", PATIENCE_SECONDS)
        with frozen(worker):
            assert await_alert(manager, "stalled or is frozen")["Services"] == ["db"]
        wait_for(lambda: not get(manager, "/shoal/status")["Alerts"], "all is well", PATIENCE_SECONDS)

        folder = worker.root / "second-disk"
        folder.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=50m,nr_inodes=20", "second", folder], check=True)
        worker.docker(
            "run", "-d", "-v", f"{folder}:/data", "-w", "/data", "busybox", "sh", "-c", "touch $(seq 30); sleep 999"
        )
        await_alert(manager, f"{folder} is full (it has no inodes left)")


def test_a_pause_of_the_only_manager_moves_no_task() -> None:
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        manager.docker("node", "update", "--availability=pause", "m1")
        create(manager, "web", "sleep 999")
        manager.docker("node", "update", "--availability=active", "m1")
        before, sessions = worker.docker("ps", "-q").stdout, manager.log().count("node is ready")
        sickness.pause(manager, 8)
        wait_for(lambda: manager.log().count("node is ready") > sessions, "the worker is back", PATIENCE_SECONDS)
        assert "node is down" not in manager.log()
        assert worker.docker("ps", "-q").stdout == before


def test_nodes_connect_to_a_leader_that_was_elected_on_slow_disks() -> None:
    with running_lab(3, 0, has_disks=True) as lab:
        first, second, third = lab.nodes
        for node in (second, third):
            sickness.set_disk(node, "slow", 2.5)
        first.kill()

        def has_settled() -> bool:
            if "Leader" not in map(managers_in(second).get, ("m2", "m3")):
                return False
            return sorted(each["Status"]["State"] for each in nodes(second).values()) == ["down", "ready", "ready"]

        wait_for(has_settled, "the others go on", 2 * PATIENCE_SECONDS)


def test_a_container_on_an_overlay_waits_for_its_swarm_after_a_power_cut() -> None:
    with running_lab(1, 0) as lab:
        (node,) = lab.nodes
        node.docker("network", "create", "-d", "overlay", "--attachable", "tools")
        node.docker("run", "-d", "--restart=always", "--network=tools", "busybox", "sleep", "999")
        # the lock holds the swarm back for certain, as a slow disk does by chance
        node.docker("swarm", "update", "--autolock")
        key = node.docker("swarm", "unlock-key", "-q").stdout
        node.kill()
        node.start()
        node.docker("swarm", "unlock", input=key)
        wait_for(lambda: node.docker("ps", "-qf", "status=running").stdout, "it runs again", PATIENCE_SECONDS)
