"""A pool may be removed at any moment of its watch."""

import asyncio

import pytest
import structlog

from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.pool.pool_file import PoolFile
from shoal.engine.volumes.pool.watch import watch_pool
from shoal.errors import Conflict


@pytest.fixture
def places(tmp_path):
    found = PoolPlaces(tmp_path)
    found.mount.mkdir(parents=True)
    found.image.touch()
    return found


def test_a_pool_that_is_not_mounted_has_no_space(places):
    with pytest.raises(Conflict, match="isn't mounted"):
        PoolFile(places).space()


def test_the_watch_ends_quietly_if_the_pool_goes_during_a_check(places, monkeypatch):
    monkeypatch.setattr(PoolFile, "open", lambda _file: places.image.unlink())
    with structlog.testing.capture_logs() as logged:
        asyncio.run(watch_pool(places))
    assert logged == []
