import pytest

from tests.sim.releases.history import History
from tests.sim.releases.hosts import release_hosts


@pytest.fixture
def images(tmp_path_factory):
    with release_hosts(tmp_path_factory.mktemp("hosts")) as found:
        yield found


@pytest.fixture
def begin(images, swarm):
    """Return a history whose first release is live. The keywords replace what its seed has chosen."""

    def begin(seed=0, **layout):
        history = History(swarm, images, seed)
        vars(history).update(layout)
        history.begin()
        return history

    return begin
