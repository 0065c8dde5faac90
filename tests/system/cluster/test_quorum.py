"""Losing the majority of whatever keeps the swarm's state: managers with Raft, members with an etcd."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.lab import nodes, running_lab
from tests.system.stores import current
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

RECOVERY_SECONDS = 40.0


def lose_majority(lab: Lab, etcd: LabEtcd | None) -> Callable[[], None]:
    """End most members of the group that keeps the state, but not m1; return what starts them again."""
    lost = list(etcd.members[: len(etcd.members) // 2 + 1]) if etcd is not None else [lab.node("m2"), lab.node("m3")]
    for member in lost:
        member.kill()

    def restore() -> None:
        for member in lost:
            member.start()

    return restore


def is_stale(manager: LabNode) -> bool:
    """Whether a manager answers reads and marks them as possibly outdated."""
    answer = manager.ask("GET", "/services")
    assert answer.status == 200
    return any(name.lower() == "x-shoal-stale" for name in answer.headers)


def ready_names(manager: LabNode) -> set[str]:
    lines = manager.shoal("node", "ls", "--format", "{{.Hostname}} {{.Status}}").stdout.splitlines()
    return {name for name, status in map(str.split, lines) if status == "Ready"}


def scale(manager: LabNode, replicas: int) -> str:
    """Scale the service; return the error message, empty if it was done."""
    return manager.docker("service", "scale", "--detach", f"web={replicas}", check=False).stderr


def test_a_lost_majority_and_its_return() -> None:
    size = current().etcd_members
    etcd = LabEtcd(size) if size else None
    with running_lab(3, 1, etcd=etcd) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        service = create(m1, "web", ["sleep", "99999"], replicas=4)
        wait_for(lambda: len(running(m1, service)) == 4, "one task on each node")
        before = {node.name: get(node, "/containers/json") for node in (m1, w1)}
        restore = lose_majority(lab, etcd)
        wait_for(lambda: is_stale(m1), "reads are marked stale", RECOVERY_SECONDS)
        alive = {"m1", "w1", *(("m2", "m3") if etcd is not None else ())}
        wait_for(lambda: ready_names(m1) == alive, "only the living nodes are ready", RECOVERY_SECONDS)
        refused = scale(m1, 5)
        assert "The swarm does not have a leader" in refused
        for node in (m1, w1):
            assert {c["Id"] for c in get(node, "/containers/json")} == {c["Id"] for c in before[node.name]}
        restore()
        wait_for(lambda: not scale(m1, 5), "writes are accepted", RECOVERY_SECONDS)
        wait_for(lambda: not is_stale(m1), "reads are up to date")
        wait_for(lambda: len(running(m1, service)) == 5, "they are carried out", RECOVERY_SECONDS)
        wait_for(lambda: {n["Status"]["State"] for n in nodes(m1).values()} == {"ready"}, "all nodes are ready")
