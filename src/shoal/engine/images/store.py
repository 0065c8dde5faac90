"""The images on disk, with one writer at a time across all daemons that share them."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TypeVar

from shoal.engine.images.content import Content
from shoal.engine.images.layers.unpack import DISK_ERRORS
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.image_reference import Reference, parse_reference
from shoal.lib.disk.trees import remove_tree
from shoal.lib.supervise import shielded
from shoal.lib.threads import write_in_thread

T = TypeVar("T")


class LacksSpace(ShoalError):
    """The filesystem of the image root took no more."""


class ImageStore:
    """The content of an image root, and exclusive access for writes.

    Args:
        root: the image root, which several daemons may share.
    """

    def __init__(self, root: Path) -> None:
        self.content = Content(root)
        self._writing = asyncio.Lock()
        # awaited before layers are written
        self.make_way: Callable[[], Awaitable[None]] | None = None

    def _find_name(self, reference: str) -> str | None:
        if reference.startswith("sha256:"):
            return None
        try:
            parsed = parse_reference(reference)
        except InvalidArgument:
            return None
        if parsed.digest:
            return self.content.index.find_name(f"{parsed.name}@{parsed.digest}") or self._tagged_with_digest(parsed)
        return self.content.index.find_name(parsed.with_default_tag().canonical)

    def _tagged_with_digest(self, reference: Reference) -> str | None:
        """Return the image of a repository whose own manifest has this digest, though it was never pulled by it."""
        for digest, record in self.content.index.records_by_manifest():
            if digest == reference.digest:
                names = (parse_reference(tag).name for tag in record.tags)
                return record.id if reference.name in names else None
        return None

    async def _write(self, work: Callable[[], T]) -> T:
        """Run `work` in a thread while holding the lock shared by all daemons of this image root."""
        async with self._writing:
            return await asyncio.to_thread(self._locked, work)

    async def restore_blobs(self, image_id: str) -> None:
        """Give a slim image its blobs again (`slimming.py`); they stay while they are held. Raises ShoalError."""
        if self.content.skeletons.exists():
            from shoal.engine.images.slimming import restore_image

            async with self._whole_or_nothing():
                await asyncio.to_thread(restore_image, self.content, image_id)

    async def restore_blob(self, digest: str) -> None:
        """Like `restore_blobs`, for one."""
        if self.content.skeleton_path(digest).exists():
            from shoal.engine.images.slimming import restore_blob

            async with self._whole_or_nothing():
                await asyncio.to_thread(restore_blob, self.content, digest)

    def _locked(self, work: Callable[[], T]) -> T:
        # prevents removal of the blobs of an image that is about to be added
        descriptor = self._open_lock()
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            return work()
        finally:
            os.close(descriptor)

    def _open_lock(self) -> int:
        return os.open(self.content.root / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    @asynccontextmanager
    async def scratch(self) -> AsyncIterator[Path]:
        """Provide a temporary directory. A thread deletes it at the end, which takes a while for large files."""
        with self.content.scratch() as directory:
            try:
                yield directory
            finally:
                with contextlib.suppress(OSError):
                    await write_in_thread(remove_tree, directory)

    @asynccontextmanager
    async def _whole_or_nothing(self) -> AsyncIterator[None]:
        """Clean up after a failure, and report a full disk as such. Raises ShoalError."""
        if self.make_way is not None:
            await self.make_way()
        try:
            yield
        except BaseException as error:
            with contextlib.suppress(OSError, sqlite3.Error):
                await shielded(self._write(self.content.collect))
            reason = ""
            if isinstance(error, OSError) and error.errno in DISK_ERRORS:
                reason = error.strerror or ""
            elif isinstance(error, sqlite3.OperationalError) and "full" in str(error):
                reason = str(error)
            if reason:
                # don't keep the partial download: it would use space others need, and may never be requested again
                await shielded(self._write(lambda: self.content.remove_downloads(0)))
                raise LacksSpace(
                    f"failed to register layer: write {self.content.root}: {reason[:1].lower()}{reason[1:]}: "
                    "free some space on that filesystem and try again"
                ) from error
            raise
