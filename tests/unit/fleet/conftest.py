import itertools

import pytest

from shoal.core.fleet.hosts import parse_package
from tests.unit.fleet.fake_hosts import Fleet


@pytest.fixture
def fleet(monkeypatch):
    """No hosts yet. All their ports will be open."""

    def probe(_remotes, hosts, ports):
        if not all(host.python for host in hosts):
            return None
        paths = itertools.product(hosts, hosts, ports.named)
        return {(asker.name, asked.name, address, port) for asker, asked, port in paths for address in asked.addresses}

    fleet = Fleet()
    monkeypatch.setattr("shoal.client.waiting.time", fleet)
    monkeypatch.setattr("shoal.cli.fleet.forming.probe", probe)
    return fleet


@pytest.fixture
def formed(fleet):
    """The leader a, the manager b and the worker c, with version 1."""
    for name, role in (("a", "manager"), ("b", "manager"), ("c", "worker")):
        fleet.add(name, role)
    return fleet


@pytest.fixture
def packages(tmp_path):
    (path := tmp_path / "shoal_2_amd64.deb").write_text("content")
    return (parse_package(str(path)),)
