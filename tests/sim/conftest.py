from collections.abc import Iterator

import pytest

from tests.sim.swarm.swarm import Swarm, running_swarm


@pytest.fixture
def swarm(monkeypatch, tmp_path) -> Iterator[Swarm]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    with running_swarm() as running:
        yield running
        # Undone later, a test's patch of the client would bring this swarm's own patch back for all further tests.
        monkeypatch.undo()
