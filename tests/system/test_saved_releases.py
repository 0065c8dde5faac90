"""Today's daemons start on the directories that an earlier release has left."""

from __future__ import annotations

import subprocess
import time

import pytest

from shoal import __version__
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests import standby_switch
from tests.saved import GREETING, ROWS, WITH_POOLS, WITH_VOLUMES, unpack
from tests.system.lab import nodes, running_lab
from tests.system.releases import PREVIOUS, all_are_well, source_of, upgrade
from tests.system.standby.copies import home_of, needs_btrfs, wait_for_copy, wait_until_down
from tests.system.swarm import get, running, tasks_of
from tests.system.volumes.ledger import create_db, node_of, task_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def saved_lab(answers, folder, monkeypatch):
    monkeypatch.setattr("shoal.lab.lab.choose_network", lambda _taken: answers["network"])

    def put_disks_in(lab: Lab) -> None:
        for node in lab.nodes:
            node.root.mkdir()
            # unlike a copy by Python, this keeps the holes of a pool
            subprocess.run(["mv", folder / node.name, node.data_root], check=True)

    return running_lab(1, 1, prepare=put_disks_in)


@pytest.mark.parametrize(
    "version", [pytest.param(each, marks=[needs_btrfs] * (each in WITH_POOLS)) for each in WITH_VOLUMES]
)
def test_all_nodes_start_at_once(tmp_path, monkeypatch, version):
    answers = unpack(version, tmp_path)
    with saved_lab(answers, tmp_path, monkeypatch) as lab:
        manager, worker = lab.nodes
        versions = ("node", "ls", "--format", "{{.ShoalVersion}}")
        wait_for(lambda: manager.shoal(*versions, check=False).stdout.split() == [__version__] * 2, "both connect", 60)
        wait_for(lambda: all_are_well(manager), "both are ready", 60)
        assert nodes(manager).keys() == {node["ID"] for node in answers["nodes"]}
        assert {each["ID"]: each["Spec"]["Name"] for each in get(manager, "/services")} == {
            each["ID"]: each["Spec"]["Name"] for each in answers["services"]
        }
        # the images weren't saved, and this machine's busybox may be another
        for name in ("shop_db", "shop_web"):
            manager.shoal("service", "update", "--force", "--image", "busybox", "--update-monitor", "1s", name)

        task = task_of(manager, "shop_db")
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        assert (
            worker.docker("exec", container, "cat", "/data/rows", "/run/secrets/password").stdout == f"{ROWS}secret\n"
        )
        assert {each.get("NodeID") for each in tasks_of(manager, task["ServiceID"])} <= {task["NodeID"], None}
        assert not (manager.data_root / "volumes/shop_data").exists()
        wait_for(lambda: len(running(manager, get(manager, "/services/shop_web")["ID"])) == 2, "shop_web runs", 60)
        if version in WITH_POOLS:
            assert worker.docker("exec", container, "sh", "-c", "cat /queue/rows; echo $GREETING").stdout == (
                f"{ROWS}{GREETING}\n"
            )


@needs_btrfs
@pytest.mark.parametrize("version", WITH_POOLS)
@pytest.mark.logs_errors("pool")
def test_a_saved_standby_copy_fails_over(tmp_path, monkeypatch, version):
    answers = unpack(version, tmp_path)
    # the worker is the same node, but can't send a newer copy
    (tmp_path / "w1/pool/pool.img").write_bytes(b"")
    with saved_lab(answers, tmp_path, monkeypatch) as lab:
        manager, worker = lab.nodes
        worker.kill()
        wait_until_down(manager, worker)
        manager.shoal("service", "update", "--detach", "--image", "busybox", "shop_db")
        # it fails for the folder of another service, which no archive has
        failover = manager.shoal("node", "failover", "--accept-losses", worker.name, timeout=300, check=False)
        assert "shop_data on m1" in failover.stdout
        assert home_of(lab, manager, "shop_db").name == manager.name
        assert manager.shoal("exec", "shop_db", "cat", "/data/rows", "/queue/rows").stdout == ROWS * 2


def test_data_that_moves_between_an_upgrade_and_its_undo_stays_where_it_went(tmp_path):
    with running_lab(1, 1, environment={"PYTHONPATH": str(source_of(PREVIOUS, tmp_path))}) as lab:
        manager, _ = lab.nodes
        task = create_db(manager)
        # a restart brings the lab's release back
        for change in (lambda node: upgrade(lab, node), LabNode.restart, lambda node: upgrade(lab, node)):
            for node in lab.nodes:
                change(node)
            wait_for(lambda: all_are_well(manager), "both are ready", 60)
            assert task_of(manager)["ID"] == task["ID"]
            (target,) = {node.name for node in lab.nodes} - {node_of(lab, manager, task).name}
            if standby_switch.IS_ON:
                # 0.9 only moves data straight into a pool once it has heard that the source has it in one
                wait_for_copy(manager, node_of(lab, manager, task), time.time_ns())
            manager.shoal("volume", "move", "data", target)
            manager.shoal("service", "update", "--force", "db")
            task = task_of(manager)
            assert node_of(lab, manager, task).name == target
