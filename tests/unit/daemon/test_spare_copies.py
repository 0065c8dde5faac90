"""Copies of other nodes' images go when nothing needs them."""

from __future__ import annotations

import asyncio

import pytest

from shoal.daemon.swarm import spare_copies
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from tests.doubles.engine import MemoryEngine
from tests.unit.core.containers.test_pruning import spec

DIGESTS = {name: f"sha256:{number:064}" for number, name in enumerate(("old", "previous", "running"))}


@pytest.mark.parametrize(
    ("needed", "left"), [([spec(digest=DIGESTS["previous"])], "previous running"), (None, " ".join(DIGESTS))]
)
def test_only_what_is_known_to_be_spare_is_removed(monkeypatch, needed, left) -> None:
    engine = MemoryEngine()
    images = engine.images
    for name, digest in DIGESTS.items():
        image = images.add(name)
        images.records[image.id] = replace(image, digests=(f"app@{digest}",))
    monkeypatch.setattr(images, "copies", images.list, raising=False)

    async def needed_specs():
        return needed

    async def run() -> None:
        await engine.create(ContainerConfig(name="c", image="running"))
        await spare_copies._remove_now(engine, needed_specs)

    asyncio.run(run())
    assert [image.tags[0] for image in images.list()] == left.split()
