"""Stamps and their directories in memory."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.stamps import Directory, LocalStamp


class FakeStampDisk:
    """`exists` and `has_files` say what a volume or folder is like. By default there is none, so nothing is stamped."""

    def __init__(self, daemon_id: str = "daemon") -> None:
        self.daemon_id = daemon_id
        self.exists: Callable[[str], bool] = lambda _source: False
        self.has_files: Callable[[str], bool] = lambda _source: False
        self.stored: dict[str, LocalStamp] = {}
        self.marks: dict[str, int] = {}
        self.databases: dict[str, Sighting] = {}
        # by mount point
        self.locks: dict[str, str] = {}

    def load(self) -> list[LocalStamp]:
        return list(self.stored.values())

    async def inspect(self, source: str, mounted_at: Sequence[tuple[int, str]], sampled: bytes) -> Directory:
        if not self.exists(source):
            return Directory()
        generation, has_files = self.marks.get(source, 0), self.has_files(source)
        return Directory(
            inode=1,
            marked_by=self.daemon_id if generation else "",
            marked_generation=generation,
            has_files=has_files,
            has_entries=has_files,
        )

    async def find_databases(
        self, source: str, mounted_at: Sequence[tuple[int, str]], known: Sighting, is_thorough: bool
    ) -> Sighting:
        return self.databases.get(source, Sighting())

    async def held_locks(self, mounted_at: Sequence[tuple[int, str]]) -> frozenset[str]:
        return frozenset(self.locks.get(target, "") for _, target in mounted_at) - {""}

    async def mark(self, source: str, generation: int) -> bool:
        self.marks[source] = generation
        return True

    async def save(self, local: LocalStamp) -> None:
        self.stored[local.source] = local

    async def forget(self, source: str) -> None:
        del self.stored[source]
