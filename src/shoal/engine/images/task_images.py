"""Lists, shrinks and removes the images that a node has only for tasks."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Collection, Iterable
from pathlib import Path

from shoal.core.pruning.images import DiskUse, FetchedImage
from shoal.engine.images.disk_parts import measure_parts
from shoal.engine.images.images import LocalImages
from shoal.engine.pool_room import spare_in_pools
from shoal.errors import Conflict, NotFound
from shoal.language.image_reference import parse_reference


class TaskImages:
    """A view of a node's images for their collection."""

    def __init__(self, images: LocalImages) -> None:
        self._images = images
        self._content = images.content

    def fetched(self) -> list[FetchedImage]:
        """Return the images that were pulled for tasks, and that nobody has asked for since."""
        records, swarm_digests = self._content.index.records(), self._content.index.swarm_digests()
        return [
            FetchedImage(
                id=image_id,
                names=(*record.tags, *record.digests),
                fetched_at_ns=fetched_at_ns,
                used_at_ns=used_at_ns,
                # other nodes may rely on this copy
                is_held=self._images.is_held(image_id) or not swarm_digests.isdisjoint(record.digests),
            )
            for image_id, (fetched_at_ns, used_at_ns) in self._content.index.fetched().items()
            if (record := records.get(image_id)) is not None
        ]

    def superseded(self) -> list[FetchedImage]:
        """Return the copies of other nodes' images, and the images that were made here for earlier releases."""
        return [
            FetchedImage(
                id=image_id,
                names=(*record.digests, *record.tags),
                used_at_ns=record.created_at_ns,
                is_held=self._images.is_held(image_id),
                is_superseded=True,
            )
            for image_id, record in self._images.superseded().items()
        ]

    def has_own_images(self) -> bool:
        """Whether this node has images that no registry has."""
        return bool(self._images.shared())

    async def note_releases(self, references: Iterable[str]) -> None:
        """Record which of this node's own images services use, even if their tasks only run on other nodes."""
        own = {image.digest for image in self._images.shared()}
        for reference in references:
            if reference.partition("@")[2] in own:
                parsed = parse_reference(reference)
                await self._images.keep(parsed.name, parsed.digest)

    def is_shared(self) -> bool:
        """Whether another daemon has used this image root. Its services are unknown here."""
        return self._images.has_other_daemons()

    def disk_use(self) -> DiskUse:
        return disk_use_of(str(self._content.root))

    async def note_use(self, image_ids: Collection[str], now_ns: int) -> None:
        await asyncio.to_thread(self._content.index.note_use, image_ids, now_ns)

    async def remove(self, image_id: str) -> bool:
        """Remove an image unless it has found a use in the meantime; return whether it is gone."""
        with contextlib.suppress(Conflict, NotFound):
            return await self._images.remove_fetched(image_id)
        return False

    async def size_bytes(self, image_ids: Collection[str] | None = None) -> int:
        """Return the space that only these images take; without ids, that of all images."""
        parts = await asyncio.to_thread(measure_parts, self._content)
        if image_ids is None:
            return sum(parts.sizes_bytes.values())
        own = {part for image_id in image_ids for part in parts.of_images.get(image_id, ())}
        others = {part for image_id, each in parts.of_images.items() if image_id not in image_ids for part in each}
        return sum(parts.sizes_bytes.get(part, 0) for part in own - others)

    async def slim(self) -> None:
        """Drop the archives of the layers. Raises OSError, sqlite3.Error, ShoalError."""
        await self._images.slim_fetched()


def disk_use_of(place: str) -> DiskUse:
    """Return how full a filesystem is, as `df` counts: what is reserved for root isn't free. A pool's room is."""
    found, spare_bytes = os.statvfs(place), spare_in_pools(Path(place))
    used_bytes = (found.f_blocks - found.f_bfree) * found.f_frsize - spare_bytes
    free_bytes = found.f_bavail * found.f_frsize + spare_bytes
    # btrfs has no fixed number of inodes, and reports 0
    inodes_percent = 100 * (1 - found.f_ffree / found.f_files) if found.f_files else 0.0
    return DiskUse(used_bytes=used_bytes, free_bytes=free_bytes, inodes_percent=inodes_percent)
