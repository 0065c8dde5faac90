"""Garbage is collected when the process grows, however few objects it consists of."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from shoal.lib.memory import release_garbage, release_garbage_on_growth, resident_bytes


class Connection:
    def __init__(self, buffers=()):
        self.itself, self.buffers = self, buffers


@pytest.fixture(autouse=True)
def _no_other_collections():
    gc.disable()
    yield
    gc.enable()


@pytest.mark.parametrize(
    ("sizes", "is_collected"),
    [((100, 100, 103), False), ((100, 103, 106, 100), True), ((200, 100, 110, 100), True)],
    ids=["steady", "creeping", "growing again after it shrank"],
)
def test_growth_decides(sizes, is_collected):
    garbage, left = weakref.ref(Connection()), list(sizes)
    with pytest.raises(IndexError):
        asyncio.run(release_garbage_on_growth(lambda: left.pop(0), check_seconds=0, rest_factor=0))
    assert (garbage() is None) == is_collected


def test_pages_between_living_objects_are_returned():
    buffers = [bytearray(b"x" * (64 << 10)) for _ in range(1000)]
    living = buffers[::100] + buffers[-1:]
    Connection(buffers)
    del buffers
    before = resident_bytes()
    asyncio.run(release_garbage())
    assert living
    assert before - resident_bytes() > 40 << 20
