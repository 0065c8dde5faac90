"""Upgrades a swarm node by node, from the previous release."""

from __future__ import annotations

import sys
import threading
from typing import Self

import pytest

from shoal import __version__
from shoal.lab.node import LabNode
from shoal.language.predecessor import PREDECESSOR
from tests.system.asking import asking
from tests.system.daemon import REPOSITORY
from tests.system.lab import node_id, nodes, running_lab
from tests.system.releases import PREVIOUS, all_are_well, source_of, upgrade
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root


class Writer:
    """Creates services through one manager after the other, and remembers what was acknowledged."""

    def __init__(self, managers: list[LabNode]) -> None:
        self._managers = managers
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.acknowledged: set[str] = set()
        self.refused: list[tuple[int, object]] = []

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(60)

    def _run(self) -> None:
        number = 0
        while not self._stop.wait(0.02):
            number += 1
            name = f"written{number}"
            container = {"Image": "busybox", "Args": ["sleep", "999"]}
            spec = {
                "Name": name,
                "TaskTemplate": {"ContainerSpec": container},
                "Mode": {"Replicated": {"Replicas": 0}},
            }
            try:
                status, answer = self._managers[number % len(self._managers)].request("POST", "/services/create", spec)
            except Exception:
                # the manager that was asked is being restarted: nobody knows whether it was made
                continue
            if status == 201:
                self.acknowledged.add(name)
            else:
                self.refused.append((status, answer))


@pytest.mark.parametrize(
    "new_leader", [pytest.param(False, id="old leader", marks=pytest.mark.ci), pytest.param(True, id="new leader")]
)
def test_upgrade_under_load(tmp_path, new_leader):
    """Under an old or a new leader: no task restarts, no request fails, and no acknowledged write is lost."""
    with running_lab(3, 1, environment={"PYTHONPATH": str(source_of(PREVIOUS, tmp_path))}) as lab:
        first, second, third, worker = lab.nodes
        managers = [first, second, third]
        first.docker("network", "create", "--driver", "overlay", "--attachable", "backend")
        for node in lab.nodes:
            node.docker("run", "--detach", "--init", "--network", "backend", "busybox", "sleep", "999")
        published = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
        serve = ["sh", "-c", "mkdir /www; echo up >/www/index.html; exec httpd -f -h /www"]
        service = create(first, "web", serve, replicas=6, more=published, Networks=[{"Target": "backend"}])
        wait_for(lambda: len(running(first, service)) == 6, "they run", 60)
        fetch = ("curl", "--fail", "--max-time", "2", "--noproxy", "*", *["http://127.0.0.1:8080"] * 12)
        wait_for(lambda: worker.execute(*fetch, check=False).stdout.count("up") == 12, "they answer", 30)
        tasks = {task["ID"] for task in running(first, service)}
        started = {one["Id"]: one["Created"] for node in lab.nodes for one in get(node, "/containers/json")}

        with Writer(managers) as writer, asking(str(worker.namespace), "127.0.0.1", 8080) as asked:
            old = sorted(managers, key=lambda node: node is leader_of(managers))
            while old:
                node = old.pop(0)
                upgrade(lab, node)
                wait_for(lambda: all_are_well(first), "every node is ready", 60)
                if new_leader and old:
                    make_another_lead(managers, old)
                count = len(writer.acknowledged)
                wait_for(lambda count=count: len(writer.acknowledged) > count + 5, "writes go on", 30)
            version = ("node", "ls", "--filter", "role=worker", "--format", "{{.ShoalVersion}}")
            assert shoal_of_today(first, *version).startswith(f"{PREDECESSOR}.")
            upgrade(lab, worker)
            wait_for(lambda: shoal_of_today(first, *version) == f"{__version__}\n", "the worker's version", 60)
            wait_for(lambda: all_are_well(first), "every node is ready", 60)
        assert asked.texts()
        assert asked.failures() == []
        assert {task["ID"] for task in running(first, service)} == tasks
        assert {one["Id"]: one["Created"] for node in lab.nodes for one in get(node, "/containers/json")} == started
        for node in managers:
            assert writer.acknowledged <= {each["Spec"]["Name"] for each in get(node, "/services")}
        assert not [status for status, _ in writer.refused if status != 503], writer.refused


def shoal_of_today(node: LabNode, *arguments: str) -> str:
    source = f"PYTHONPATH={REPOSITORY / 'src'}"
    return node.execute("env", source, sys.executable, "-m", "shoal.cli.main", *arguments).stdout


def leader_of(managers: list[LabNode]) -> LabNode:
    def find() -> LabNode | None:
        leading = {id_ for id_, node in nodes(managers[0]).items() if node.get("ManagerStatus", {}).get("Leader")}
        return next((node for node in managers if node_id(node) in leading), None)

    return wait_for(find, "a manager leads", 30)


def make_another_lead(managers: list[LabNode], unwanted: list[LabNode]) -> None:
    """Restart leaders until none of `unwanted` leads; which manager is elected is a matter of chance."""
    for _ in range(20):
        if (leader := leader_of(managers)) not in unwanted:
            return
        leader.restart()
        wait_for(lambda: all_are_well(managers[0]), "every node is ready", 60)
    raise AssertionError("no upgraded manager was elected")
