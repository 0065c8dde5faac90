"""Removes the images that this node has only for tasks and no revision needs (rules: core/pruning/images.py)."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import Protocol

import structlog

from shoal.core.pruning.images import CollectionPolicy, DiskUse, FetchedImage, removal_reason, spare_images
from shoal.errors import ShoalError
from shoal.language.image_reference import parse_reference
from shoal.lib.clock import Clock
from shoal.model.monitoring import ImagesCollected

_log = structlog.get_logger(__name__)

IS_OFF = "image-gc is off"
IS_SHARED = "other daemons share its image root"
# returns the images of all revisions, and whatever this node's tasks need at the moment of each call
RequestNeeded = Callable[[], Awaitable[Callable[[], Iterable[str]]]]


class CollectableImages(Protocol):
    """See `engine/images/task_images.py`."""

    def fetched(self) -> list[FetchedImage]: ...
    def superseded(self) -> list[FetchedImage]: ...
    def has_own_images(self) -> bool: ...
    async def note_releases(self, references: Iterable[str]) -> None: ...
    def is_shared(self) -> bool: ...
    def disk_use(self) -> DiskUse: ...
    async def note_use(self, image_ids: Collection[str], now_ns: int) -> None: ...
    async def remove(self, image_id: str) -> bool: ...
    async def size_bytes(self, image_ids: Collection[str] | None = None) -> int: ...
    async def slim(self) -> None: ...


class ImageCollector:
    """Runs one collection at a time.

    Args:
        images: this node's images.
        id_of: returns the id of the image with a name. Raises ShoalError.
        clock: source of time.
        policy: the daemon's settings; a reload replaces the attribute.
    """

    def __init__(
        self, images: CollectableImages, id_of: Callable[[str], str], clock: Clock, policy: CollectionPolicy
    ) -> None:
        self.images = images
        self.policy = policy
        self._id_of = id_of
        self._clock = clock
        self._lock = asyncio.Lock()

    def hindrance(self) -> str:
        """Return why this node removes no images by itself; empty if it does."""
        return IS_SHARED if self.images.is_shared() else "" if self.policy.is_on else IS_OFF

    async def collect_as_needed(self, request_needed: RequestNeeded) -> None:
        """Remove the images that have a `removal_reason`. Raises ShoalError if it is unknown what is needed."""
        policy, is_pressed = self.policy, self.is_pressed

        def reason(image: FetchedImage) -> str:
            return removal_reason(image, self.images.disk_use(), is_pressed, policy, self._clock.now_ns())

        # the leader is only asked if its answer can matter
        if not self.hindrance() and (self.images.has_own_images() or any(map(reason, self._spare(())))):
            await self._collect(request_needed, reason)

    @property
    def is_pressed(self) -> bool:
        return self.images.disk_use().percent > self.policy.high_percent

    async def drop_older_releases(self, request_essential: RequestNeeded) -> None:
        """Remove their images, the oldest first, for as long as the disk is too full. Raises like `collect_all`."""
        if self.is_pressed and not self.hindrance() and self._spare(()):
            await self._collect(request_essential, lambda _image: "the disk is too full for it" * self.is_pressed)

    async def collect_all(self, request_needed: RequestNeeded, why: str, is_dry_run: bool = False) -> ImagesCollected:
        """Remove every spare image. Raises ShoalError if it is unknown what is needed."""
        if self.images.is_shared():
            return ImagesCollected(hindrance=IS_SHARED)
        if is_dry_run:
            async with self._lock:
                spare = self._spare((await request_needed())())
                size_bytes = await self.images.size_bytes({image.id for image in spare})
            return ImagesCollected(names=tuple(map(_name, spare)), freed_bytes=size_bytes)
        before_bytes = await self.images.size_bytes()
        names = await self._collect(request_needed, lambda _image: why)
        return ImagesCollected(names=names, freed_bytes=max(0, before_bytes - await self.images.size_bytes()))

    async def _collect(self, request_needed: RequestNeeded, reason: Callable[[FetchedImage], str]) -> tuple[str, ...]:
        removed: list[str] = []
        async with self._lock:
            # the leader's answer knows nothing of releases that come after it
            untried = {image.id for image in self._candidates()}
            needed = await request_needed()
            # on a full disk this fails, and the removals are needed all the more
            with contextlib.suppress(ShoalError, OSError, sqlite3.Error):
                await self.images.note_releases(needed())
            # decided again for each image: a removal takes a while, and layers are shared
            while image := next((each for each in self._spare(needed()) if each.id in untried and reason(each)), None):
                untried.remove(image.id)
                why = reason(image)
                if await self.images.remove(image.id):
                    removed.append(_name(image))
                    _log.info("removed an image that no revision needs", image=_name(image), reason=why)
        return tuple(removed)

    def _spare(self, needed: Iterable[str]) -> list[FetchedImage]:
        needed_ids, needed_digests = set(), set()
        for reference in needed:
            needed_digests.add(reference.partition("@")[2])
            with contextlib.suppress(ShoalError):
                needed_ids.add(self._id_of(reference))
        candidates = self._candidates()
        # a service may know such an image under another repository's name
        superseded = (image for image in candidates if image.is_superseded)
        needed_ids |= {image.id for image in superseded if image.names[0].partition("@")[2] in needed_digests}
        return spare_images(candidates, needed_ids, self.policy, self._clock.now_ns())

    def _candidates(self) -> list[FetchedImage]:
        return [*self.images.fetched(), *self.images.superseded()]

    async def note_use(self) -> None:
        """Record the images that are in use now."""
        if held := [image.id for image in self.images.fetched() if image.is_held]:
            await self.images.note_use(held, self._clock.now_ns())


def _name(image: FetchedImage) -> str:
    return parse_reference(image.names[0]).familiar if image.names else image.id
