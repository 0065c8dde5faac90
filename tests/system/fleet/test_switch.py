"""A service with data moves from Docker Swarm on one host to Shoal, and back. `test_migrate.py` has the faults."""

from __future__ import annotations

import shlex

import pytest

from tests.system.fleet.docker_hosts import customer, docker_hosts
from tests.system.fleet.migrating import CREATE, LEDGER, migrate, wait_in_docker

pytestmark = pytest.mark.root

ADDRESS = "10.99.0.1"


@pytest.fixture
def hosts():
    with docker_hosts(1) as running:
        yield running


def test_a_service_moves_and_returns_with_every_acknowledged_write(hosts):
    host = hosts["p1"]
    flags = "--name ledger --mount src=ledger,dst=/data -p published=8082,target=80,mode=host"
    host.run(f"{CREATE} {flags} busybox sh -c {shlex.quote(LEDGER)}")
    wait_in_docker(hosts, "ledger", "1/1")
    migrate(hosts, "prepare", *hosts.package())
    with customer(hosts, "GET", f"http://{ADDRESS}:8082/cgi-bin/add?{{}}") as asked:
        migrate(hosts, "switch", "--force", "ledger")
        assert not host.run("docker ps -q")
        assert host.run(f"curl -fsS --retry 9 --retry-all-errors {ADDRESS}:8082/cgi-bin/add?in-shoal") == "ok"
        migrate(hosts, "back", "ledger")
    written = set(host.run("docker exec $(docker ps -q) cat /data/ledger").split())
    assert asked["acknowledged"]
    assert written >= {"in-shoal", *map(str, asked["acknowledged"])}
