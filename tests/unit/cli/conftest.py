import pytest

from tests.doubles.commands import commanded_swarm


@pytest.fixture
def swarm(tmp_path, capsys, monkeypatch):
    with commanded_swarm(tmp_path, capsys, monkeypatch) as running:
        yield running
