"""A copy of the state on the manager's own disk, for a daemon that starts while etcd can't be reached.

It is written when etcd fails, and when the daemon stops. Nothing relies on it: once etcd answers, its entries count.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import msgspec
import structlog

from shoal.raft.sealing import DecryptionFailed, Sealer
from shoal.raft.snapshot_keeper import in_thread
from shoal.raft.snapshots import SnapshotFiles

_log = structlog.get_logger(__name__)

# there is only one copy, and so one file
FILE_INDEX = 0


class CopyHead(msgspec.Struct, frozen=True, array_like=True):
    """Describes a copy: the last entry in it, the managers at that point, and etcd's revision."""

    index: int
    members: tuple[int, ...]
    revision: int


class LocalCopy:
    """The file with the copy, encrypted like everything a manager has on disk."""

    def __init__(self, folder: Path, sealer: Sealer) -> None:
        self._files = SnapshotFiles(folder, sealer)
        self._index = 0
        self._writing = asyncio.Lock()

    async def write(self, head: CopyHead, chunks: Iterator[bytes], even_if_same: bool = False) -> None:
        """Replace the copy, unless it is of the same entry. A failure is logged only."""
        async with self._writing:
            if even_if_same or head.index != self._index:
                await self._write(head, chunks)

    async def _write(self, head: CopyHead, chunks: Iterator[bytes]) -> None:
        writer = self._files.begin(FILE_INDEX)
        try:
            await in_thread(writer.open)
            await in_thread(writer.write, msgspec.msgpack.encode(head))
            for chunk in chunks:
                await in_thread(writer.write, chunk)
            await in_thread(writer.finish)
            self._index = head.index
        except OSError as error:
            writer.abandon()
            _log.warning("the swarm's state could not be copied to this disk", reason=str(error))
        except BaseException:
            writer.abandon()
            raise

    def read(self) -> tuple[CopyHead, list[bytes]] | None:
        """Return the copy, None if there is none that can be read."""
        try:
            head, *chunks = self._files.read(FILE_INDEX)
        except (OSError, DecryptionFailed, ValueError):
            return None
        found = msgspec.msgpack.decode(head, type=CopyHead)
        self._index = found.index
        return found, chunks
