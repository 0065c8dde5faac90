import pytest

from tests.sim.losses.team import Team


@pytest.fixture
def team(swarm, monkeypatch, tmp_path):
    return Team(swarm, monkeypatch, tmp_path)
