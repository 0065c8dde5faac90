"""A real Docker Swarm, with its routing mesh, moves to Shoal on two machines."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.hosts.conftest import MAKE_IMAGE, PORTS, image_or_skip
from tests.hosts.laptop import begin_asking, end_asking, laptop_for, wait_for_writes, writing
from tests.hosts.machine import CannotBoot, Machine, on_both, two_on_a_wire
from tests.hosts.stepping import SteppedMove
from tests.system.fleet.laptop import Laptop

pytestmark = [pytest.mark.root, pytest.mark.hosts]

IN_DOCKER = "unset DOCKER_HOST\n"
PATIENTLY = ("--timeout", "20m")
SITE = """
cat >/root/site.yaml <<'END'
version: "3.8"
services: {web: {image: box, command: serve, ports: ["8888:80"], stop_grace_period: 1s, deploy: {replicas: 2}}}
END
docker stack deploy --resolve-image never -c /root/site.yaml site
"""
# Acknowledges a number once it is on the disk. Without the constraint, Docker itself would leave the data behind.
LEDGER = r"""
docker service create --detach --no-resolve-image --name ledger --constraint node.role==worker --init \
  --mount src=ledger,dst=/data -p 9999:80 box sh -c 'mkdir /tmp/cgi-bin; cat >/tmp/cgi-bin/add <<"END"
#!/bin/sh
echo $QUERY_STRING | dd of=/data/ledger oflag=append conv=notrunc,fsync && printf "Content-Type: text/plain\n\nok"
END
chmod +x /tmp/cgi-bin/add; exec httpd -f -p 80 -h /tmp'
"""
SWITCH, BACK = ("switch", "-f", *PATIENTLY), ("back", *PATIENTLY)
MOVED = "moved the volumes"
Pair = tuple[Machine, Machine, Laptop]


def form_docker_swarm(one: Machine, two: Machine) -> None:
    on_both(
        (one, two), lambda machine: machine.run(f"{IN_DOCKER}systemctl enable --now docker docker.socket\n{MAKE_IMAGE}")
    )
    token = one.run(
        f"{IN_DOCKER}docker swarm init --advertise-addr 192.0.2.1 --dispatcher-heartbeat 2m >/dev/null\n"
        "docker swarm join-token -q worker"
    )
    two.run(f"{IN_DOCKER}docker swarm join --advertise-addr 192.0.2.2 --token {token.strip()} 192.0.2.1:2377 || true")
    one.wait_for(f"{IN_DOCKER}[ $(docker node ls | grep -c Ready) = 2 ]", "Docker has both nodes")


@pytest.fixture(scope="module")
def pair(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    try:
        with two_on_a_wire((image_or_skip("trixie"), image_or_skip("trixie")), PORTS) as (one, two):
            form_docker_swarm(one, two)
            laptop = laptop_for(tmp_path_factory.mktemp("migrate"), one, two)
            laptop.environment["SHOAL_FLEET"] = "one two"
            laptop.shoal("migrate", "prepare", "--package", str(package))
            yield one, two, laptop
    except CannotBoot as error:
        pytest.skip(f"two machines do not boot: {error}")


def test_a_stateless_stack_moves_and_returns_without_a_failed_request(pair: Pair) -> None:
    one, two, laptop = pair
    assert "Heartbeat Period: 2 minutes" in one.run("docker -H unix:///run/shoal/shoal.sock info")
    one.run(IN_DOCKER + SITE)
    on_both((one, two), lambda machine: machine.replicas_from_outside(8888, count=2))
    begin_asking(two, "http://192.0.2.1:8888/", "http://192.0.2.2:8888/")
    for words in (SWITCH, BACK):
        # on an emulated processor, Docker's mesh lags far behind its tasks
        laptop.shoal("migrate", *words, "--drain", "20s", "site")
        on_both((one, two), lambda machine: machine.replicas_from_outside(8888, count=2))
    asked = end_asking(two)
    print(asked)
    one.run(f"{IN_DOCKER}docker stack rm site")
    assert asked["sent"] > 20
    assert asked["failures"] == []


@contextmanager
def ledger(one: Machine, two: Machine) -> Iterator[list[int]]:
    """Write to a service on the worker, through the manager's mesh. It has to end in Docker, with every number."""
    one.run(IN_DOCKER + LEDGER)
    with writing(one, 9999, "GET", "/cgi-bin/add?{}") as acknowledged:
        yield acknowledged
    assert set(map(str, acknowledged)) <= set(two.run("cat /var/lib/docker/volumes/ledger/_data/ledger").split())
    assert one.run("docker service ls -q") + two.run("docker volume ls -q") == "", "nothing is left in Shoal"
    traces = "'{{.Spec.Labels}} {{.Spec.TaskTemplate.Placement.Constraints}}'"
    assert one.run(f"{IN_DOCKER}docker service inspect -f {traces} ledger") == "map[] [node.role==worker]\n"
    one.run(f"{IN_DOCKER}docker service rm ledger")
    two.wait_for(f"{IN_DOCKER}docker container prune -f; docker volume rm ledger", "the ledger is gone")


def wait_for_both_swarms(one: Machine, two: Machine) -> None:
    on_both((one, two), lambda machine: machine.run("systemctl start shoald docker"))
    for engine in ("", IN_DOCKER):
        one.wait_for(f"{engine}[ $(docker node ls | grep -c Ready) = 2 ]", "both nodes are ready")


def test_no_write_is_lost_if_both_hosts_lose_power_when_the_volume_has_just_moved(pair: Pair) -> None:
    one, two, laptop = pair
    with ledger(one, two) as acknowledged:
        for words in (SWITCH, BACK):
            with closing(SteppedMove(one, laptop, *words, "ledger")) as move:
                assert MOVED in move.steps()
                on_both((one, two), Machine.reset)
            wait_for_both_swarms(one, two)
            assert "Group ledger: on its way" in laptop.shoal("migrate", "status")
            laptop.shoal("migrate", *words, "ledger")
            wait_for_writes(acknowledged)
