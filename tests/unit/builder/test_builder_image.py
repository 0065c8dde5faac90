"""The builder's image is pulled again each month, and a build never fails for that."""

import asyncio

import pytest

from shoal.daemon.host import builder_image
from shoal.daemon.host.builder_image import BuilderImage
from shoal.errors import NotFound, Unavailable
from shoal.lib.clock import ManualClock
from shoal.model.containers.container import ImageRecord

DAY_SECONDS = 86400
NAME, DIGEST = "moby/buildkit:stable", "moby/buildkit@sha256:abc"


class Node:
    """The images of a node, and their registry."""

    def __init__(self, reference=NAME, image=None):
        self.clock, self.image, self.fault, self.asked_count = ManualClock(), image, "", 0
        self._builder = BuilderImage(self, reference, self.clock)

    def get(self, _reference):
        if self.image is None:
            raise NotFound("no such image")
        return self.image

    async def inspect_remote(self, _reference, timeout_seconds):
        self.asked_count += 1
        if self.fault == "away":
            raise Unavailable("no answer")

    async def pull(self, _reference):
        if self.fault == "hangs":
            await asyncio.Event().wait()
        if self.fault:
            raise Unavailable("no answer")
        self.image = ImageRecord(id="sha256:abc", digests=(DIGEST,), tagged_at_ns=self.clock.now_ns())
        yield

    def is_pulled_after(self, days):
        self.clock.advance(days * DAY_SECONDS)
        before, was_due = self.image, self._builder.is_due()
        asyncio.run(self._builder.provide())
        assert was_due or before is None or self.image is before
        return self.image is not before


def test_the_image_is_pulled_monthly():
    node = Node()
    assert [node.is_pulled_after(days) for days in (0, 29, 1, 29)] == [True, False, True, False]


@pytest.mark.parametrize("fault", ["away", "breaks off", "hangs"])
def test_a_failing_registry_fails_no_build_and_is_asked_once_a_day(monkeypatch, fault):
    monkeypatch.setattr(builder_image, "RENEWING_SECONDS", 0)
    node = Node()
    node.is_pulled_after(0)
    node.fault = fault
    assert [node.is_pulled_after(30), node.is_pulled_after(0.5), node.asked_count] == [False, False, 1]
    node.fault = ""
    assert node.is_pulled_after(0.5)


@pytest.mark.parametrize(("reference", "digests"), [(NAME, ()), (DIGEST, (DIGEST,)), ("sha256:abc", (DIGEST,))])
def test_a_loaded_or_pinned_image_stays(reference, digests):
    assert not Node(reference, ImageRecord(id="sha256:abc", digests=digests)).is_pulled_after(100)
