"""Hosts in namespaces that run a real Docker Swarm, by the script that DOCKER_PEER names (see bench/README.md).

Docker's routing mesh and virtual IPs need IPVS, which not every kernel has. So ports are in host mode here, and
tests/hosts tries the mesh.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.fleet.hosts import Hosts, running_hosts
from tests.system.services.test_shop import copy_example
from tests.waiting import wait_for

PEER = Path("/var/tmp/docker-peer")
SHOP_IMAGES = ("nginx:1.28", "python:3.13", "postgres:17")
# links, as a rename doesn't cross mounts
BOOT = """
ln -s {peer}/sock/{name}.sock /run/docker.sock; touch /run/docker.pid
mount -t tmpfs tmpfs /var/lib; ln -s {peer}/data/{name} /var/lib/docker; ln -s /var/tmp /var/lib/shoal
"""


def peer(*words: str) -> None:
    if not os.environ.get("DOCKER_PEER"):
        pytest.skip("DOCKER_PEER names no script that manages Docker hosts")
    subprocess.run(["bash", os.environ["DOCKER_PEER"], *words], check=True, stdout=subprocess.DEVNULL)


@contextlib.contextmanager
def docker_hosts(count: int = 2) -> Iterator[Hosts]:
    """Run the manager p1 and the worker p2, or three managers, without Shoal."""
    names = [f"p{number}" for number in range(1, count + 1)]
    peer("up", str(count))
    try:
        boots = {name: BOOT.format(peer=PEER, name=name) for name in names}
        with running_hosts({name: name for name in names}, more=boots) as hosts:
            wait_for(lambda: hosts["p1"].run("docker node ls").count("Reachable") == count - 1, "all have joined", 60)
            if count == 2:
                hosts["p1"].run("docker node demote p2")
                wait_for(lambda: "Reachable" not in hosts["p1"].run("docker node ls"), "p2 is a worker", 60)
                wait_for(
                    lambda: "false" in hosts["p2"].run("docker info -f {{.Swarm.ControlAvailable}}"), "it knows", 60
                )
            hosts.laptop.environment["SHOAL_FLEET"] = " ".join(names)
            yield hosts
    finally:
        peer("down")


def import_commands(archive: Path | str) -> str:
    """Return the commands that give Docker the stand-ins for the shop's images, which share their files."""
    script = f"docker import --change '{SEARCH_PATH}' {archive} stand-in\n"
    for name in SHOP_IMAGES:
        changes = " ".join(f"--change '{setting}'" for setting in SETTINGS[name])
        script += f"id=$(docker create stand-in sh); docker commit {changes} $id {name}; docker rm $id\n"
    return script


def shop_for_docker(directory: Path, has_mesh: bool) -> Path:
    """Copy the example, without what `docker stack deploy` doesn't take."""
    file = copy_example(directory)
    stack = yaml.safe_load(file.read_text())
    del stack["name"]
    for service in stack["services"].values():
        service.pop("depends_on", None)
        service.setdefault("deploy", {}).pop("labels", None)
        if not has_mesh:
            service["deploy"]["endpoint_mode"] = "dnsrr"
    proxy = stack["services"]["proxy"]
    proxy["ports"] = [{"target": 80, "published": 8080, "mode": "ingress" if has_mesh else "host"}]
    if not has_mesh:
        proxy["deploy"] = {"mode": "global", "endpoint_mode": "dnsrr"}
    file.write_text(yaml.safe_dump(stack))
    return file


def deploy_shop(hosts: Hosts) -> Path:
    """Deploy the shop in Docker, with its database on the worker."""
    for host in hosts.hosts.values():
        host.run(import_commands(root_filesystem()))
    file = shop_for_docker(hosts.directory / "shop", has_mesh=False)
    stack = yaml.safe_load(file.read_text())
    worker = hosts["p2"].run("docker info -f {{.Swarm.NodeID}}").strip()
    stack["services"]["db"]["deploy"]["placement"] = {"constraints": [f"node.id == {worker}"]}
    stack["services"]["app"]["deploy"]["replicas"] = 2
    file.write_text(yaml.safe_dump(stack))
    hosts["p1"].run(f"docker stack deploy --detach --resolve-image never -c {file} shop")
    replicas = "docker stack services shop --format '{{.Replicas}}' | sort | xargs"
    wait_for(lambda: hosts["p1"].run(replicas) == "0/1 (1/1 completed) 1/1 2/2 2/2\n", "the shop runs in Docker", 240)
    return file


@contextlib.contextmanager
def customer(hosts: Hosts, method: str, url: str) -> Iterator[dict]:
    """Send requests from p1 meanwhile; the result is filled in at the end."""
    command = [*hosts["p1"].enter, sys.executable, "-I", str(Path(__file__).with_name("customer.py")), method, url]
    result: dict = {}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield result
        result |= json.loads(process.communicate()[0])
    print(
        {key: len(value) if isinstance(value, list) else value for key, value in result.items()}, result["failures"][:3]
    )
