"""Sessions and streams on links that break between two hosts, or drop out for seconds."""

import subprocess
from collections.abc import Iterator

import pytest

from shoal.lab.lab import Lab
from shoal.lab.plan import LinkQuality
from shoal.lab.processes import wait_until
from tests.system.lab import node_id, nodes, running_lab
from tests.system.swarm import create, running

pytestmark = pytest.mark.root


@pytest.fixture
def lab() -> Iterator[Lab]:
    with running_lab(managers=2, workers=1) as made:
        yield made


def container_on_worker(lab: Lab) -> str:
    leader = lab.node("m1")
    placement = {"Constraints": ["node.role==worker"]}
    service = create(leader, "idle", ["sleep", "999"], more={"Mode": {"Global": {}}}, Placement=placement)
    assert wait_until(lambda: bool(running(leader, service)), 60)
    return running(leader, service)[0]["Status"]["ContainerStatus"]["ContainerID"]


def test_a_command_sits_out_a_blip(lab: Lab) -> None:
    command = ["docker", "-H", lab.node("m2").host, "exec", "-i", container_on_worker(lab), "cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(b"before\n")
        assert process.stdout.readline() == b"before\n"
        lab.blip("w1", "all", 5)
        assert process.communicate(b"after\n", timeout=60)[0] == b"after\n"


def test_a_worker_that_reaches_only_a_follower_works_until_it_dies(lab: Lab) -> None:
    leader, worker = lab.node("m1"), lab.node("w1")
    worker_id = node_id(worker)
    lab.link("w1", "m1", LinkQuality(loss_percent=100), is_one_way=True)
    assert leader.docker("exec", container_on_worker(lab), "echo", "hello").stdout == "hello\n"
    assert nodes(leader)[worker_id]["Status"]["Addr"] == worker.address
    worker.kill()
    assert wait_until(lambda: "nothing was acknowledged" in nodes(leader)[worker_id]["Status"].get("Message", ""), 60)
