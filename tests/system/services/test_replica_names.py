"""Replicas find each other by their host names before they are healthy, and nobody finds those of a dead node."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lab.swarm import import_image
from tests.system.cluster.test_swarm_images import archive
from tests.system.debian_images import import_stand_in
from tests.system.lab import node_id, nodes, running_lab
from tests.system.swarm import get, running, tasks_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

CREATE = ("service", "create", "--detach", "--no-resolve-image", "--stop-grace-period", "0s")
SERVE = ("busybox", "httpd", "-f", "-h", "/www")
QUICK_CHECKS = ("--health-start-period", "5m", "--health-start-interval", "0.2s")
REQUESTS = 12
ETCD = """
services:
  etcd:
    image: etcd:3
    hostname: "etcd-{{.Task.Slot}}"
    environment:
      RELEASE: "${RELEASE}"
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /data/etcd
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd-{{.Task.Slot}}:2380"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    volumes: ["data:/data"]
    # passes only with a majority
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 10s, start_period: 2m, start_interval: 1s}
    deploy: {replicas: 3}
volumes:
  data: {name: "etcd-{{.Task.Slot}}"}
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(managers=1, workers=2) as lab:
        lab.node("m1").docker("network", "create", "--driver", "overlay", "net")
        yield lab


def wait_for_tasks(lab: Lab, name: str, count: int) -> list[dict]:
    manager = lab.node("m1")
    service = get(manager, f"/services/{name}")["ID"]
    wait_for(lambda: len(running(manager, service)) == count, f"{count} tasks of {name} are healthy", 120)
    return sorted(running(manager, service), key=lambda task: task.get("Slot", 0))


def inside(lab: Lab, task: dict, *words: str) -> str:
    node = lab.node(nodes(lab.node("m1"))[task["NodeID"]]["Description"]["Hostname"])
    return node.docker("exec", task["Status"]["ContainerStatus"]["ContainerID"], *words).stdout


def test_replicas_that_need_each_other_become_healthy(lab: Lab) -> None:
    check = " && ".join(f"timeout 1 wget -qO- peer-{slot}/cgi-bin/hostname | grep -x peer-{slot}" for slot in (1, 2, 3))
    words = ("--name", "peers", "--replicas", "3", "--network", "net", "--hostname", "peer-{{.Task.Slot}}")
    lab.node("m1").docker(*CREATE, *words, "--health-cmd", check, *QUICK_CHECKS, *SERVE)
    first, *_ = wait_for_tasks(lab, "peers", 3)
    assert inside(lab, first, "wget", "-qO-", "peer-3.net/cgi-bin/hostname") == "peer-3\n"
    lab.node("m1").docker("service", "rm", "peers")


def test_a_job_gets_an_image_without_a_registry_on_every_node(lab: Lab) -> None:
    manager = lab.node("m1")
    import_image(manager.client, "migration", archive())
    manager.docker(*CREATE, "--name", "job", "--mode", "global-job", "migration", "cat", "/mark")
    service = get(manager, "/services/job")["ID"]
    wait_for(lambda: [task["Status"]["State"] for task in tasks_of(manager, service)] == ["complete"] * 3, "3 runs", 60)


def test_a_global_service_loses_no_request_once_a_dead_node_is_down(lab: Lab) -> None:
    manager, dead = lab.node("m1"), lab.node("w2")
    words = ("--name", "web", "--mode", "global", "--network", "net", "--publish", "8080:80")
    check = ("--health-cmd", "wget -qO- 127.0.0.1", *QUICK_CHECKS)
    manager.docker(*CREATE, *words, "--hostname", "on-{{.Node.Hostname}}", *check, *SERVE)
    tasks = {task["NodeID"]: task for task in wait_for_tasks(lab, "web", 3)}
    alive = {node: tasks[node_id(node)] for node in (manager, lab.node("w1"))}

    def addresses(node: LabNode, name: str) -> list[str]:
        answer = inside(lab, alive[node], "sh", "-c", f"nslookup -type=a {name}. || true")
        return re.findall(r"^Address: (10\.\S+)", answer, re.MULTILINE)

    def answers(node: LabNode) -> dict[str, set[str]]:
        """Return who answers on each way; `failed` if a request is lost."""
        loop = f"for i in $(seq {REQUESTS}); do timeout 5 busybox wget -qO- $0/cgi-bin/hostname || echo failed; done"
        said = {name: inside(lab, alive[node], "sh", "-c", loop, name) for name in ("web", "tasks.web")}
        said["port"] = node.execute("sh", "-c", loop, f"{node.address}:8080").stdout
        return {way: set(text.split()) for way, text in said.items()}

    wait_for(lambda: all(len(addresses(node, "tasks.web")) == 3 for node in alive), "all tasks are known")
    before = answers(manager)
    assert all("on-w2" in before[way] for way in ("web", "port")), before
    assert addresses(manager, "on-w2")
    dead_id = node_id(dead)
    dead.kill()
    try:
        wait_for(lambda: nodes(manager)[dead_id]["Status"]["State"] == "down", "the node is down", 60)
        wait_for(lambda: all(len(addresses(node, "tasks.web")) == 2 for node in alive), "the others have heard")
        for node in alive:
            assert all(names <= {"on-m1", "on-w1"} and names for names in answers(node).values()), answers(node)
            assert addresses(node, "on-w2") == []
    finally:
        manager.docker("service", "rm", "web")
        dead.start()
        wait_for(lambda: nodes(manager)[dead_id]["Status"]["State"] == "ready", "the node is back")


def test_an_etcd_of_three_replicas_forms_and_keeps_its_data_through_an_update(tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(ETCD)
    with running_lab(managers=1, workers=3) as lab:
        manager = lab.node("m1")
        import_stand_in(manager, "etcd:3")

        def deploy(release: str) -> list[dict]:
            environment = manager.command_environment() | {"RELEASE": release}
            words = ("stack", "deploy", "-c", str(file), "--wait", "--timeout", "5m", "kv")
            manager.shoal(*words, env=environment, timeout=400)
            return wait_for_tasks(lab, "kv_etcd", 3)

        before = deploy("1")
        members = json.loads(inside(lab, before[0], "etcdctl", "member", "list", "-w", "json"))["members"]
        assert sorted(member["name"] for member in members) == ["etcd-1", "etcd-2", "etcd-3"]
        for task in before:
            inside(lab, task, "etcdctl", "put", f"key{task['Slot']}", f"value{task['Slot']}")
        after = deploy("2")
        assert not {task["ID"] for task in before} & {task["ID"] for task in after}
        assert [task["NodeID"] for task in after] == [task["NodeID"] for task in before]
        for task in after:
            values = inside(lab, task, "etcdctl", "get", "--prefix", "key", "--print-value-only")
            assert values.split() == ["value1", "value2", "value3"]
        assert len(tasks_of(manager, after[0]["ServiceID"])) == 6, "no task has failed"
