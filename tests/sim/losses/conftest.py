import pytest

from tests.sim.losses.team import Team
from tests.sim.releases.hosts import release_hosts


@pytest.fixture
def team(swarm, monkeypatch, tmp_path):
    return Team(swarm, monkeypatch, tmp_path)


@pytest.fixture
def images(tmp_path_factory):
    with release_hosts(tmp_path_factory.mktemp("hosts")) as found:
        yield found
