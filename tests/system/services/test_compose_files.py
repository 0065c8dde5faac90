"""What a file for Docker Compose needs of real nodes: a folder, a migration, its names, and ports on one address."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root

FILE = """
services:
  migrate:
    image: busybox
    command: sh -c "test %(release)s != bad && echo %(release)s >> /www/index.html"
    volumes: [./www:/www]
    deploy: {placement: {constraints: [node.role == worker]}}
  web:
    image: busybox
    container_name: shop-web
    command: httpd -f -p 80 -h /www
    environment: {RELEASE: %(release)s}
    volumes: ["./www:/www:ro"]
    stop_grace_period: 0s
    ports: [%(ports)s]
    healthcheck: {test: "wget -qO- http://%(checked)s/", interval: 500ms, retries: 20}
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
"""
IN_MESH = '"127.0.0.1:8080:80", "[::1]:8080:80"'
IN_HOST_MODE = "{host_ip: 127.0.0.1, published: 8081, target: 80, mode: host}"


def deploy(manager: LabNode, directory: Path, release: str, ports: str, *flags: str, checked: str = "shop-web"):
    file = directory / "compose.yaml"
    file.write_text(FILE % {"release": release, "ports": ports, "checked": checked})
    words = ("stack", "deploy", "--resolve-image", "never", "--wait", "--timeout", "60s", "-c", str(file))
    return manager.shoal(*words, *flags, "shop", check=False, timeout=90)


def page(node: LabNode, address: str, port: int = 8080) -> str:
    return node.execute(
        "curl", "-gs", "--max-time", "2", "--noproxy", "*", f"http://{address}:{port}/", check=False
    ).stdout


def address_of(node: LabNode) -> str:
    return get(node, "/info")["Swarm"]["NodeAddr"]


def test_a_compose_file_runs_unchanged(tmp_path):
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        done = deploy(manager, tmp_path, "one", f"{IN_MESH}, {IN_HOST_MODE}")
        assert (done.returncode, f"Creating folder {tmp_path}/www on node w1" in done.stdout) == (0, True), done.stderr
        for node in lab.nodes:
            wait_for(lambda node=node: page(node, "127.0.0.1") == page(node, "[::1]") == "one\n", "loopback answers")
        assert (page(worker, "127.0.0.1", 8081), page(manager, "127.0.0.1", 8081)) == ("one\n", "")
        assert {
            page(one, address_of(other), port) for one in lab.nodes for other in lab.nodes for port in (8080, 8081)
        } == {""}
        # Docker's client keeps the limit, and only removing the label lifts it
        update = ("service", "update", "--detach", "--no-resolve-image")
        manager.docker(*update, "--label-add", "a=b", "shop_web")
        assert page(worker, address_of(manager)) == ""
        for label, answer in (("127.0.0.1:8081", "one\n"), ("127.0.0.1:8081,127.0.0.1:8080", "")):
            manager.docker(*update, "--label-add", f"shoal.port-addresses={label}", "shop_web")
            wait_for(lambda answer=answer: page(worker, address_of(manager)) == answer, "the label applies")
        # the file lacks those labels
        failed = deploy(manager, tmp_path, "bad", IN_MESH, "--accept-losses")
        assert (failed.returncode, "shop_migrate: " in failed.stderr) == (1, True), failed.stderr
        (container,) = worker.docker("ps", "--quiet", "--filter", "name=shop_web").stdout.split()
        assert "RELEASE=one" in json.loads(worker.docker("inspect", container).stdout)[0]["Config"]["Env"]
        assert deploy(manager, tmp_path, "two", IN_MESH, "--accept-losses").returncode == 0
        wait_for(lambda: page(manager, "127.0.0.1") == "one\ntwo\n", "each migration has run once")
