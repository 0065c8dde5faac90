"""Managers of a swarm in etcd: what differs from a Raft group, and what doesn't fit together."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.etcd.server import Security, needs_etcd
from tests.system.lab import managers_in, nodes, restart_with, running_lab
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_etcd]


ON_WORKERS = {"Constraints": ["node.role==worker"]}


def test_one_of_two_managers_is_enough() -> None:
    with running_lab(2, 1, etcd=LabEtcd()) as lab:
        m1, m2 = lab.node("m1"), lab.node("m2")
        assert managers_in(m2) == {"m1": "Leader", "m2": "Reachable"}
        assert "Demote the node first" in m2.docker("swarm", "leave", check=False).stderr
        service = create(m1, "web", ["sleep", "99999"], replicas=3)
        wait_for(lambda: len(running(m1, service)) == 3, "they run")
        m1.kill()
        wait_for(lambda: managers_in(m2) == {"m1": "Unreachable", "m2": "Leader"}, "the other leads")
        wait_for(lambda: len({t["NodeID"] for t in running(m2, service)}) == 2, "its task runs elsewhere", 40)
        assert not m2.docker("service", "scale", "--detach", "web=4").stderr
        m1.start()
        wait_for(lambda: managers_in(m1) == {"m1": "Reachable", "m2": "Leader"}, "it is back")
        # the majority is etcd's, so a manager can go without asking the others
        m1.docker("node", "demote", "m2")
        wait_for(lambda: managers_in(m1) == {"m1": "Leader"}, "one manager is left")
        assert len(nodes(m1)) == 3


def test_a_new_cluster_forgets_the_other_managers() -> None:
    with running_lab(2, 0, etcd=LabEtcd()) as lab:
        m1, m2 = lab.node("m1"), lab.node("m2")
        m1.kill()
        assert "Swarm initialized" in m2.docker("swarm", "init", "--force-new-cluster").stdout
        assert managers_in(m2) == {"m2": "Leader"}


def leave(lab: Lab, name: str) -> LabNode:
    """Make a node leave the swarm and remove it from the list."""
    node = lab.node(name)
    node.docker("swarm", "leave", "--force")
    lab.node("m1").docker("node", "rm", "--force", name)
    return node


def test_a_manager_without_the_same_store_is_refused() -> None:
    with running_lab(1, 1, etcd=LabEtcd()) as lab:
        m1, worker = lab.node("m1"), leave(lab, "w1")
        token = m1.docker("swarm", "join-token", "-q", "manager").stdout.strip()
        restart_with(lab, worker, ())
        refused = worker.docker("swarm", "join", "--token", token, f"{m1.address}:2377", check=False)
        assert "keep its state in etcd" in refused.stderr
        assert "restart shoald with the same --store as the others" in refused.stderr


def test_nothing_is_readable_in_etcd_and_nothing_stays() -> None:
    etcd = LabEtcd()
    with running_lab(1, 0, etcd=etcd) as lab:
        m1, (member,) = lab.node("m1"), etcd.members
        create(m1, "findme", ["sleep", "1"], replicas=0)
        found = member.control("get", "--prefix", "shoal/")
        assert get(m1, "/swarm")["ID"] in found
        assert "findme" not in found
        assert "PRIVATE KEY" not in found
        m1.docker("swarm", "leave", "--force")
        assert member.control("get", "--prefix", "shoal/") == ""


def containers(lab: Lab) -> dict[str, set[str]]:
    """Return what runs on each node."""
    return {node.name: set(node.docker("ps", "-q", "--no-trunc").stdout.split()) for node in lab.nodes}


def test_a_running_swarm_moves_out_of_etcd_and_back(tmp_path: Path) -> None:
    etcd = LabEtcd(security=Security(tmp_path))
    with running_lab(2, 1, etcd=etcd) as lab:
        m1, m2 = lab.node("m1"), lab.node("m2")
        service = create(m1, "web", ["sleep", "99999"], replicas=6)
        wait_for(lambda: len(running(m1, service)) == 6, "they run")
        before, tasks = containers(lab), {task["ID"] for task in running(m1, service)}
        assert all(before.values())
        with pytest.raises(ShoalError, match="only while the swarm has a single manager"):
            restart_with(lab, m1, ())
        m2.docker("node", "demote", "m1")
        m1.start()
        unlock_key = ""
        for flags in ((), etcd.flags):
            restart_with(lab, m2, flags)
            if unlock_key:
                assert get(m2, "/info")["Swarm"]["LocalNodeState"] == "locked"
                m2.docker("swarm", "unlock", input=f"{unlock_key}\n")
            wait_for(lambda: managers_in(m2) == {"m2": "Leader"}, "it leads")
            restart_with(lab, m1, flags)
            m2.docker("node", "promote", "m1")
            wait_for(lambda: managers_in(m1) == {"m1": "Reachable", "m2": "Leader"}, "both are managers")
            wait_for(lambda: {n["Status"]["State"] for n in nodes(m1).values()} == {"ready"}, "all nodes are ready")
            assert {task["ID"] for task in running(m1, service)} == tasks
            assert containers(lab) == before
            assert bool(etcd.members[0].control("get", "--prefix", "shoal/")) is bool(flags)
            m2.docker("node", "demote", "m1")
            m2.docker("swarm", "update", "--autolock=true")
            unlock_key = m2.docker("swarm", "unlock-key", "-q").stdout.strip()


def test_a_backup_goes_into_the_other_store(tmp_path: Path) -> None:
    """The manager's host could be another one, so what runs on it does not count."""
    etcd, file, passphrase = LabEtcd(), str(tmp_path / "swarm.backup"), tmp_path / "passphrase"
    passphrase.write_text("correct horse\n")
    with running_lab(1, 1, etcd=etcd) as lab:
        manager, worker = lab.node("m1"), lab.node("w1")
        service = create(manager, "web", ["sleep", "99999"], replicas=2, Placement=ON_WORKERS)
        wait_for(lambda: len(running(manager, service)) == 2, "they run")
        before, tasks = containers(lab), {task["ID"] for task in running(manager, service)}
        for flags in ((), etcd.flags):
            Path(file).unlink(missing_ok=True)
            manager.shoal("swarm", "backup", "--passphrase-file", str(passphrase), file)
            manager.docker("swarm", "leave", "--force")
            restart_with(lab, manager, flags)
            manager.shoal("swarm", "restore", "--passphrase-file", str(passphrase), file)
            assert bool(etcd.members[0].control("get", "--prefix", "shoal/")) is bool(flags)
            wait_for(lambda: {n["Status"]["State"] for n in nodes(manager).values()} == {"ready"}, "all are ready")
            wait_for(lambda: {task["ID"] for task in running(manager, service)} == tasks, "the same tasks run")
            assert containers(lab) == before
            assert len(before[worker.name]) == 2


@pytest.mark.logs_errors("etcd was restored from a backup")
def test_an_etcd_that_was_restored_from_its_own_backup(tmp_path: Path) -> None:
    etcd = LabEtcd()
    with running_lab(2, 1, etcd=etcd) as lab:
        m1, m2 = lab.node("m1"), lab.node("m2")
        service = create(m1, "web", ["sleep", "99999"], replicas=3)
        wait_for(lambda: len(running(m1, service)) == 3, "they run")
        before, (member,) = containers(lab), etcd.members
        data = member.folder / member.name
        member.kill()
        shutil.copytree(data, tmp_path / "backup")
        member.start()
        wait_for(lambda: managers_in(m1), "the managers answer")
        create(m1, "late", ["sleep", "99999"], replicas=0)
        wait_for(lambda: len(get(m2, "/services")) == 2, "both managers have the newer data")
        member.kill()
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "backup", data)
        member.start()
        wait_for(lambda: m1.state == m2.state == "crashed", "managers with newer data end", 40)
        # as systemd does
        with ThreadPoolExecutor() as pool:
            assert list(pool.map(LabNode.start, (m1, m2))) == [None, None]
        wait_for(lambda: sorted(managers_in(m1).values()) == ["Leader", "Reachable"], "both are managers", 40)
        assert [found["Spec"]["Name"] for found in get(m2, "/services")] == ["web"]
        wait_for(lambda: {n["Status"]["State"] for n in nodes(m1).values()} == {"ready"}, "all nodes are ready")
        assert containers(lab) == before
