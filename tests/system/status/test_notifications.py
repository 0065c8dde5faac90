"""Real swarms in trouble, and a webhook on loopback that hears of it."""

from __future__ import annotations

import contextlib
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.daemon import running_daemon
from tests.system.lab import nodes, running_lab
from tests.system.status.webhook_receiver import URL, Received
from tests.system.swarm import create, get, init_swarm, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

IDLES, CRASHES = ["sleep", "1000"], ["false"]
# the disk of the machine that runs the tests is no alert
ROOMY = "--image-gc-high=99"
BACKED_UP = {
    "shoal.backup.repository": "restic",
    "shoal.backup.command": "echo dump",
    "shoal.backup.schedule": "@every 10s",
}
ROUTED = {"shoal.https": "site.test", "shoal.https.certificate": "acme"}
QUICK_RESTART = {"Delay": 100_000_000}
ROLLS_BACK = {"UpdateConfig": {"FailureAction": "rollback", "Monitor": 10**9}, "RollbackConfig": {"Monitor": 10**8}}


def set_arguments(manager, name: str, arguments: list[str]) -> None:
    service = get(manager, f"/services/{name}")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"] = arguments
    path = f"/services/{name}/update?version={service['Version']['Index']}"
    assert manager.request("POST", path, service["Spec"])[0] == 200


def alerts(manager) -> list[str]:
    return [f"{each['Kind']} {each['Subject']}" for each in get(manager, "/shoal/status")["Alerts"]]


def test_a_rollback_is_told_even_if_the_receiver_was_away(tmp_path: Path) -> None:
    received = Received(tmp_path)
    with running_daemon(ROOMY) as daemon, received.receiver(["nsenter", f"--net=/run/netns/{daemon.netns}"]):
        init_swarm(daemon)
        daemon.import_busybox()
        web = create(daemon, "web", IDLES, more=ROLLS_BACK)
        daemon.docker("secret", "create", "hook", "-", input=URL)
        daemon.shoal("swarm", "update", "--notify", "json:hook", "--notify-after", "2s")
        daemon.shoal("swarm", "test-notify")
        assert "address for notifications" in daemon.docker("secret", "rm", "hook", check=False).stderr
        wait_for(lambda: running(daemon, web), "it runs")
        assert daemon.shoal("status").stdout == "Nothing needs a person: 1 node, 1 service.\n"

        received.refusing.touch()
        set_arguments(daemon, "web", CRASHES)
        wait_for(lambda: alerts(daemon) == ["release web", "notify swarm"], "both are shown")
        status = daemon.shoal("status", check=False)
        assert status.returncode == 1
        assert "a release of service web was rolled back" in status.stdout
        assert "the receiver answered with status 503" in status.stdout
        received.refusing.unlink()
        set_arguments(daemon, "web", ["sleep", "2000"])
        wait_for(lambda: "release web resolved" in received.told(), "it is over")
        assert received.told() == ["test swarm test", "release web raised", "release web resolved"]

        daemon.shoal("swarm", "update", "--notify-logs", "--notify-heartbeat", "hook")
        job = ("--detach", "--no-resolve-image", "--name=import", "--mode=replicated-job", "--restart-condition=none")
        daemon.docker("service", "create", *job, "busybox", "sh", "-c", "echo no such table; exit 3")
        wait_for(lambda: "job import raised" in received.told(), "the job is reported")
        assert received.messages()[-1]["log"] == ["no such table"]
        wait_for(lambda: get(daemon, "/shoal/heartbeat")["LastAccepted"], "the heartbeat arrives")
        shown = daemon.shoal("status", check=False).stdout
        assert "| no such table" in shown
        assert "Heartbeat: last accepted" in shown
        assert "hook-token" not in daemon.log()


def leader_of(lab: Lab, manager: LabNode) -> LabNode:
    leaders = (each for each in nodes(manager).values() if each.get("ManagerStatus", {}).get("Leader"))
    return lab.node(next(leaders)["Description"]["Hostname"])


@pytest.mark.logs_errors("volumes is full")
def test_each_kind_is_told_exactly_once_across_a_change_of_leader(tmp_path: Path) -> None:
    received = Received(tmp_path)
    with running_lab(3, 0, flags=[ROOMY]) as lab, contextlib.ExitStack() as stack:
        for node in lab.nodes:
            stack.enter_context(received.receiver(node.command_line()))
        leader = leader_of(lab, lab.node("m1"))
        other, third = (node for node in lab.nodes if node.name != leader.name)
        there = {"Constraints": [f"node.hostname=={other.name}"]}
        web = create(other, "web", IDLES, more=ROLLS_BACK, Placement=there)
        wait_for(lambda: running(other, web), "it runs")
        on_third = f"--constraint=node.hostname=={third.name}"
        other.shoal(
            "service",
            "create",
            "--name=files",
            "--mount=src=files,dst=/files",
            "--stop-signal=KILL",
            on_third,
            "busybox",
            *IDLES,
        )
        other.shoal("service", "scale", "files=0")
        wait_for(lambda: not third.docker("volume", "rm", "files", check=False).returncode, "its data is deleted")
        other.docker("secret", "create", "hook", "-", input=URL)
        other.shoal("swarm", "update", "--notify", "json:hook", "--notify-after", "5s")
        volumes = other.data_root / "volumes"
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=10m", "small", volumes], check=True)
        stack.callback(subprocess.run, ["umount", volumes], check=True)

        # these are made by one leader, and delivered by the next
        received.refusing.touch()
        (volumes / "filling").write_bytes(bytes(10_450_000))
        set_arguments(other, "web", CRASHES)
        create(other, "crasher", CRASHES, RestartPolicy=QUICK_RESTART, Placement=there)
        create(other, "nowhere", IDLES, Placement={"Constraints": ["node.labels.rack==1"]})
        repository = f"RESTIC_REPOSITORY={tmp_path / 'backups'}\nRESTIC_PASSWORD=secret"
        other.docker("secret", "create", "restic", "-", input=repository)
        create(
            other, "db", IDLES, more={"Labels": BACKED_UP}, Placement={"Constraints": [f"node.hostname=={third.name}"]}
        )
        other.shoal("swarm", "update", "--acme-directory=https://127.0.0.1:1/directory")
        create(other, "site", ["httpd", "-f"], more={"Labels": ROUTED}, Placement=there)
        wait_for(lambda: "data files" in alerts(other), "the managers miss the volume")
        other.shoal("service", "scale", "--detach", "files=1")
        expected = [
            "backup db.1",
            "certificate site.test",
            "crashes crasher",
            "data files",
            f"disk {other.name}",
            "release web",
            "replicas nowhere",
        ]
        wait_for(
            lambda: f"{len(expected)} notifications could not" in str(get(other, "/shoal/status")),
            "they are waiting",
            60,
        )
        assert alerts(other) == [*sorted([*expected, "replicas files"]), "notify swarm"], "its data explains it"
        leader.kill_daemon()
        received.refusing.unlink()
        expected.append(f"node {leader.name}")
        wait_for(lambda: len(received.told()) >= len(expected), "all are told", 60)
        assert sorted(alerts(other)) == sorted([*expected, "replicas files", "quorum swarm"])

        leader.start()
        (volumes / "filling").unlink()
        (tmp_path / "backups").mkdir()
        other.shoal("service", "update", "--detach", "--https-certificate=internal", "site")
        other.docker("service", "rm", "files")
        for name in ("web", "crasher"):
            set_arguments(other, name, ["sleep", "2000"])
        other.docker("node", "update", "--label-add", "rack=1", other.name)
        with contextlib.suppress(AssertionError):
            wait_for(lambda: len(received.told()) >= 2 * len(expected), "all are over", 60)
        assert not alerts(other), other.shoal("status", check=False).stdout
        other.shoal("status")
        assert Counter(received.told()) == {
            f"{each} {state}": 1 for each in expected for state in ("raised", "resolved")
        }

        for node in (leader, third):
            node.kill_daemon()
        wait_for(lambda: "has no leader" in other.shoal("status", check=False).stdout, "the last one says so", 60)
        wait_for(lambda: f"quorum {other.name} raised" in received.told(), "it tells people itself", 60)
        third.start()
        wait_for(lambda: f"quorum {other.name} resolved" in received.told(), "it has a leader again", 60)
