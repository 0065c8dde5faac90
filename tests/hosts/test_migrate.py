"""A real Docker Swarm, with its routing mesh, moves to Shoal on two machines."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.hosts.conftest import MAKE_IMAGE, PORTS, image_or_skip
from tests.hosts.laptop import begin_asking, end_asking, laptop_for
from tests.hosts.machine import CannotBoot, Machine, on_both, two_on_a_wire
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
Pair = tuple[Machine, Machine, Laptop]


def form_docker_swarm(one: Machine, two: Machine) -> None:
    on_both((one, two), lambda machine: machine.run(f"{IN_DOCKER}systemctl start docker\n{MAKE_IMAGE}"))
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
    for words in (("switch", "-f"), ("back",)):
        # on an emulated processor, Docker's mesh lags far behind its tasks
        laptop.shoal("migrate", *words, *PATIENTLY, "--drain", "20s", "site")
        on_both((one, two), lambda machine: machine.replicas_from_outside(8888, count=2))
    asked = end_asking(two)
    print(asked)
    assert asked["sent"] > 20
    assert asked["failures"] == []


def test_the_shop_moves_returns_and_moves_again_with_every_order(pair: Pair, tmp_path: Path) -> None:
    one, two, laptop = pair
    on_both((one, two), lambda machine: machine.send(root_filesystem(), "/root/files.tar"))
    on_both((one, two), lambda machine: machine.run(IN_DOCKER + import_commands("/root/files.tar")))
    file = shop_for_docker(tmp_path / "shop", has_mesh=True)
    stack = yaml.safe_load(file.read_text())
    for service in stack["services"].values():
        service.get("healthcheck", {}).update(RARELY)
    file.write_text(yaml.safe_dump(stack))
    subprocess.run(["tar", "-C", tmp_path, "-cf", tmp_path / "shop.tar", "shop"], check=True)
    one.send(tmp_path / "shop.tar", "/root/shop.tar")
    one.run(f"{IN_DOCKER}tar -xf shop.tar; docker stack deploy --resolve-image never -c shop/compose.yaml shop")
    one.wait_for(f"{IN_DOCKER}docker service ls | grep '1/1 completed'", "the table is there", 1200)
    for number, words in enumerate((("switch", "-f"), ("back",), ("switch", "-f")), 1):
        one.wait_for(f"curl -sf -m 60 -X PUT 192.0.2.2:8080/orders/{number}", "the shop takes an order", 900)
        laptop.shoal("migrate", *words, *PATIENTLY, "shop")
    assert json.loads(one.wait_for("curl -sf -m 60 192.0.2.2:8080/orders", "the shop lists its orders")) == [1, 2, 3]
