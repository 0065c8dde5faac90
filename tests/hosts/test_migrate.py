"""A real Docker Swarm, with its routing mesh, moves to Shoal on two machines."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import yaml

from tests.hosts.conftest import MAKE_IMAGE, PORTS, image_or_skip
from tests.hosts.laptop import begin_asking, end_asking, laptop_for, wait_for_writes, writing
from tests.hosts.machine import CannotBoot, Machine, on_both, two_on_a_wire
from tests.hosts.stepping import SteppedMove
from tests.system.debian_images import root_filesystem
from tests.system.fleet.docker_hosts import import_commands, shop_for_docker
from tests.system.fleet.laptop import Laptop

pytestmark = [pytest.mark.root, pytest.mark.hosts]

IN_DOCKER = "unset DOCKER_HOST\n"
# An emulated processor needs seconds to start a program, and would do nothing but check health.
RARELY = {"interval": "2m", "timeout": "5m", "start_period": "20m", "start_interval": "15s"}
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
DESCRIBE_SHOP = """set +e
curl -sS -m 30 -X PUT 192.0.2.1:8080/orders/0; shoal doctor
for each in $(docker ps -q); do
  docker inspect -f '{{.Name}} {{json .NetworkSettings.Networks}}' $each; docker logs --tail 20 $each
done; true
"""
# A dockerd that is killed while it sets up an overlay leaves the device on the host. Until somebody deletes that, no
# task can join the network: https://github.com/moby/libnetwork/issues/1765
DELETE_LEFT_VXLANS = """
for device in $(ls /sys/class/net | grep ^vx-); do ip link delete $device; done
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
        with two_on_a_wire((image_or_skip("trixie"), image_or_skip("trixie")), (*PORTS, 8080)) as (one, two):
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


def test_no_write_is_lost_if_the_command_is_killed_after_each_step(pair: Pair) -> None:
    one, two, laptop = pair
    with ledger(one, two) as acknowledged:
        for words in (SWITCH, BACK):
            passed: list[str | None] = []
            while None not in passed:
                with closing(SteppedMove(one, laptop, *words, "ledger")) as move:
                    passed.append(next((step for step in move.steps() if step not in passed), None))
            assert MOVED in passed
            wait_for_writes(acknowledged)


@pytest.mark.parametrize("unit", ["shoald", "docker"])
def test_a_move_ends_without_the_laptop_although_daemons_are_killed_after_each_step(pair: Pair, unit: str) -> None:
    one, two, laptop = pair
    # systemd restarts it, but not this often
    kill = f"systemctl reset-failed {unit}; systemctl start {unit}; systemctl kill --kill-whom main -s KILL {unit}"
    if unit == "docker":
        kill += DELETE_LEFT_VXLANS
    with ledger(one, two) as acknowledged:
        for words in (SWITCH, BACK):
            passed = []
            with closing(SteppedMove(one, laptop, *words, "ledger")) as move:
                for step in move.steps():
                    move.lose_laptop()
                    on_both((one, two), lambda machine: machine.run(kill))
                    passed.append(step)
            assert MOVED in passed
            wait_for_both_swarms(one, two)
            wait_for_writes(acknowledged)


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


def deploy_shop(one: Machine, two: Machine, tmp_path: Path) -> None:
    on_both((one, two), lambda machine: machine.send(root_filesystem(), "/root/files.tar"))
    on_both((one, two), lambda machine: machine.run(IN_DOCKER + import_commands("/root/files.tar")))
    file = shop_for_docker(tmp_path / "shop", has_mesh=True)
    stack = yaml.safe_load(file.read_text())
    for service in stack["services"].values():
        service.get("healthcheck", {}).update(RARELY)
    # an emulated processor needs over 20 minutes to set up the database beside other containers
    for name, role in {"db": "worker", "migrate": "manager", "app": "manager", "proxy": "manager"}.items():
        stack["services"][name]["deploy"] |= {"replicas": 1, "placement": {"constraints": [f"node.role=={role}"]}}
    file.write_text(yaml.safe_dump(stack))
    subprocess.run(["tar", "-C", tmp_path, "-cf", tmp_path / "shop.tar", "shop"], check=True)
    one.send(tmp_path / "shop.tar", "/root/shop.tar")
    one.run(f"{IN_DOCKER}tar -xf shop.tar; docker stack deploy --resolve-image never -c shop/compose.yaml shop")
    one.wait_for(f"{IN_DOCKER}docker service ls | grep '1/1 completed'", "the table is there", 1200)


def test_the_shop_moves_returns_and_moves_for_good_with_every_order(pair: Pair, tmp_path: Path) -> None:
    """Comes last, since it ends Docker's swarm."""
    one, two, laptop = pair
    deploy_shop(one, two, tmp_path)
    with writing(two, 8080, "PUT", "/orders/{}") as acknowledged:
        for words in (SWITCH, BACK, SWITCH):
            laptop.shoal("migrate", *words, "shop")
            try:
                wait_for_writes(acknowledged)
            except AssertionError:
                on_both((one, two), lambda machine: print(machine.run(DESCRIBE_SHOP)))
                raise
        laptop.shoal("migrate", "finish", "-f")
    # Docker has given one of the shop's networks this subnet, from which qemu's clients come
    assert "10.0.2.0/24" not in one.run("docker network inspect shop_front shop_back")
    orders = json.loads(two.wait_for("curl -sf -m 60 192.0.2.1:8080/orders", "the shop lists its orders"))
    assert set(acknowledged) <= set(orders)
