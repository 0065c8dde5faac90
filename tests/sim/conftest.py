from collections.abc import Iterator

import pytest

from tests.sim.swarm.swarm import Swarm, running_swarm


@pytest.fixture
def swarm(monkeypatch, tmp_path) -> Iterator[Swarm]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    with running_swarm() as running:
        yield running
