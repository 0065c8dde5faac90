"""Hosts in namespaces that run a real Docker Swarm. Host pN has the address 10.99.0.N, and no way out.

Docker's routing mesh and virtual IPs need IPVS, which not every kernel has. So ports are in host mode here, and
tests/hosts tries the mesh.
"""

from __future__ import annotations

import contextlib
import json
import secrets
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import yaml

from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.fleet.docker_engine import DockerEngine
from tests.system.fleet.hosts import Hosts, running_hosts
from tests.system.services.test_shop import copy_example
from tests.waiting import wait_for

SHOP_IMAGES = ("nginx:1.28", "python:3.13", "postgres:17")


class DockerHosts(Hosts):
    """`engines`, `namespaces`: by the names of the hosts."""

    def __init__(self, running: Hosts, namespaces: dict[str, str]) -> None:
        self.directory, self.hosts, self.laptop = running.directory, running.hosts, running.laptop
        self.engines = {name: DockerEngine(host) for name, host in running.hosts.items()}
        self.namespaces = namespaces


@contextlib.contextmanager
def _on_one_switch(names: list[str]) -> Iterator[dict[str, str]]:
    switch = f"fleet-{secrets.token_hex(3)}"
    namespaces = {name: f"{switch}-{name}" for name in names}
    script = f"""
        ip netns add {switch}; ip -n {switch} link add switch up type bridge
        ip -n {switch} address add 10.99.0.254/24 dev switch
    """
    for number, (name, netns) in enumerate(namespaces.items(), start=1):
        script += f"""
            ip netns add {netns}; ip -n {switch} link add to-{name} up master switch type veth peer eth0 netns {netns}
            ip -n {netns} address add 10.99.0.{number}/24 dev eth0; ip -n {netns} link set eth0 up
            ip -n {netns} link set lo up; ip -n {netns} route add default via 10.99.0.254
        """
    try:
        subprocess.run(["sh", "-ec", script], check=True)
        yield namespaces
    finally:
        for netns in (switch, *namespaces.values()):
            subprocess.run(["ip", "netns", "delete", netns], check=False)


@contextlib.contextmanager
def docker_hosts(count: int = 2) -> Iterator[DockerHosts]:
    """Run the manager p1 alone or with the worker p2, or three managers, without Shoal."""
    names = [f"p{number}" for number in range(1, count + 1)]
    with (
        contextlib.ExitStack() as afterwards,
        _on_one_switch(names) as namespaces,
        running_hosts(namespaces) as running,
    ):
        hosts = DockerHosts(running, namespaces)
        for engine in hosts.engines.values():
            afterwards.callback(engine.remove_cgroups)
            engine.install()
        hosts["p1"].run("docker swarm init --advertise-addr 10.99.0.1")
        token = hosts["p1"].run(f"docker swarm join-token -q {'worker' if count == 2 else 'manager'}").strip()
        for name in names[1:]:
            hosts[name].run(f"docker swarm join --token {token} 10.99.0.1:2377")
        wait_for(lambda: hosts["p1"].run("docker node ls").count("Ready") == count, "all have joined", 60)
        hosts.laptop.environment["SHOAL_FLEET"] = " ".join(names)
        yield hosts


def import_commands(archive: Path | str) -> str:
    """Return the commands that give Docker the stand-ins for the shop's images, which share their files."""
    script = f"docker import --change '{SEARCH_PATH}' {archive} stand-in\n"
    for name in SHOP_IMAGES:
        # Docker 20.10 takes the stop signal only from the container
        signals = [setting for setting in SETTINGS[name] if setting.startswith("STOPSIGNAL")]
        flags = " ".join(setting.replace("STOPSIGNAL", "--stop-signal") for setting in signals)
        changes = " ".join(f"--change '{setting}'" for setting in SETTINGS[name] if setting not in signals)
        script += f"id=$(docker create {flags} stand-in sh); docker commit {changes} $id {name}; docker rm $id\n"
    return script


def shop_for_docker(directory: Path) -> Path:
    """Copy the example, without what `docker stack deploy` doesn't take."""
    file = copy_example(directory)
    stack = yaml.safe_load(file.read_text())
    del stack["name"]
    for service in stack["services"].values():
        service.pop("depends_on", None)
        service.setdefault("deploy", {}).pop("labels", None)
        service["deploy"]["endpoint_mode"] = "dnsrr"
        # Debian 12's Docker would drop it, and deploying the same file to Shoal would then be a change
        service.get("healthcheck", {}).pop("start_interval", None)
    proxy = stack["services"]["proxy"]
    proxy["ports"] = [{"target": 80, "published": 8080, "mode": "host"}]
    proxy["deploy"] = {"mode": "global", "endpoint_mode": "dnsrr"}
    file.write_text(yaml.safe_dump(stack))
    return file


def deploy_shop(hosts: Hosts) -> Path:
    """Deploy the shop in Docker, with its database on the worker."""
    for host in hosts.hosts.values():
        host.run(import_commands(root_filesystem()))
    file = shop_for_docker(hosts.directory / "shop")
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
