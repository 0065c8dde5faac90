"""What a swarm does while its etcd is in trouble: tasks go on, reads are marked stale, writes say why, all recovers."""

from __future__ import annotations

import contextlib
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from shoal.client.connection import ApiResponse
from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.etcd.server import Security, needs_etcd
from tests.system.lab import running_lab
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_etcd]

QUOTA_BYTES = 16 << 20
RECOVERY_SECONDS = 40.0


class Place:
    """A swarm with two managers and a worker, each running a task, and its etcd."""

    def __init__(self, lab: Lab, etcd: LabEtcd, security: Security | None) -> None:
        self.lab = lab
        self.etcd = etcd
        self.security = security
        self.managers = [lab.node("m1"), lab.node("m2")]
        self.service = create(self.managers[0], "web", ["sleep", "99999"], replicas=3)
        wait_for(lambda: len(running(self.managers[0], self.service)) == 3, "one task on each node")
        self.writes = 0

    def containers(self) -> dict[str, set[str]]:
        """Return what runs on each node."""
        return {node.name: set(node.docker("ps", "-q", "--no-trunc").stdout.split()) for node in self.lab.nodes}

    def write(self, manager: LabNode) -> tuple[int, Any]:
        """Create a service without tasks."""
        self.writes += 1
        spec = {"Name": f"n{self.writes}", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
        spec["Mode"] = {"Replicated": {"Replicas": 0}}
        return manager.request("POST", "/services/create", spec)

    def is_stale(self, manager: LabNode) -> bool:
        with contextlib.suppress(ShoalError, OSError):
            answer: ApiResponse = manager.ask("GET", "/services", None, 30.0)
            return answer.status == 200 and any(name.lower() == "x-shoal-stale" for name in answer.headers)
        return False

    def check_it_works(self) -> None:
        """Wait until writes are accepted through every manager, and all of them are seen through every other."""
        names = set()
        for manager in self.managers:
            wait_for(lambda asked=manager: self.write(asked)[0] == 201, "writes are accepted", RECOVERY_SECONDS)
            names.add(f"n{self.writes}")
        for manager in self.managers:
            assert not self.is_stale(manager)
            assert names < {service["Spec"]["Name"] for service in get(manager, "/services")}
        first = self.managers[0]
        wait_for(lambda: {n["Status"]["State"] for n in get(first, "/nodes")} == {"ready"}, "all nodes are ready")


@contextlib.contextmanager
def running_place(size: int, *flags: str, uses_tls: bool = False) -> Iterator[Place]:
    with tempfile.TemporaryDirectory(prefix="shoal-certificates-") as folder:
        security = Security(Path(folder)) if uses_tls else None
        etcd = LabEtcd(size, flags, security)
        with running_lab(2, 1, etcd=etcd) as lab:
            yield Place(lab, etcd, security)


@pytest.fixture(scope="module")
def place() -> Iterator[Place]:
    with running_place(3, uses_tls=True) as found:
        yield found


def kill_all(etcd: LabEtcd) -> Callable[[], None]:
    for member in etcd.members:
        member.kill()
    return lambda: [member.start() for member in etcd.members] and None


def stop_all(etcd: LabEtcd) -> Callable[[], None]:
    for member in etcd.members:
        member.send(signal.SIGSTOP)
    return lambda: [member.send(signal.SIGCONT) for member in etcd.members] and None


def kill_majority(etcd: LabEtcd) -> Callable[[], None]:
    for member in etcd.members[:2]:
        member.kill()
    return lambda: [member.start() for member in etcd.members[:2]] and None


@pytest.mark.parametrize(
    "fault",
    [kill_all, kill_majority, stop_all],
)
def test_an_outage(place: Place, fault: Callable[[LabEtcd], Callable[[], None]]) -> None:
    before = place.containers()
    assert all(before.values())
    repair = fault(place.etcd)
    for manager in place.managers:
        wait_for(lambda asked=manager: place.is_stale(asked), "reads are marked stale")  # type: ignore[misc]
        status, answer = place.write(manager)
        assert (status, "etcd (" in answer["message"]) == (503, True), answer
        assert "etcd (" in get(manager, "/info")["Swarm"]["Error"]
    assert place.containers() == before
    repair()
    place.check_it_works()
    assert place.containers() == before


def test_each_member_can_fail_while_the_others_run(place: Place) -> None:
    for member in place.etcd.members:
        member.kill()
        place.check_it_works()
        member.start()
        place.etcd.wait_until_up()


def test_new_certificates_from_a_new_authority(place: Place) -> None:
    assert place.security is not None
    before = place.containers()
    place.security.issue([member.endpoint.partition(":")[0] for member in place.etcd.members])
    for member in place.etcd.members:
        member.kill()
        member.start()
    place.check_it_works()
    assert place.containers() == before


def test_a_history_that_is_compacted_while_a_manager_sleeps(place: Place) -> None:
    first, second = place.managers
    second.freeze()
    wait_for(lambda: place.write(first)[0] == 201, "writes are accepted", RECOVERY_SECONDS)
    member = place.etcd.members[0]
    revision = member.revision()
    member.control("compact", str(revision))
    second.thaw()
    place.check_it_works()


def test_a_slow_etcd(place: Place) -> None:
    """Each member only runs a third of the time."""
    before = place.containers()
    end = time.monotonic() + 10
    while time.monotonic() < end:
        for number in (signal.SIGSTOP, signal.SIGCONT):
            for member in place.etcd.members:
                member.send(number)
            time.sleep(0.2 if number is signal.SIGSTOP else 0.1)
    place.check_it_works()
    assert place.containers() == before


def test_out_of_space() -> None:
    with running_place(1, "--quota-backend-bytes", str(QUOTA_BYTES)) as place:
        before, (member,) = place.containers(), place.etcd.members
        while "NOSPACE" not in member.control("alarm", "list"):
            member.fill(1 << 20)
        for manager in place.managers:
            status, answer = place.write(manager)
            assert (status, "out of space" in answer["message"]) == (503, True), answer
            assert "etcdctl alarm disarm" in answer["message"]
            # what is there can still be read, and is up to date
            assert [service["Spec"]["Name"] for service in get(manager, "/services")] == ["web"]
        assert place.containers() == before
        member.control("del", "filling")
        member.control("compact", str(member.revision()))
        member.control("defrag")
        member.control("alarm", "disarm")
        place.check_it_works()
        assert place.containers() == before
