"""Keeps the last context of each build, so that a client sends only what has changed. Blocking.

Nothing here is flushed or locked: each piece is checked against its digest when it is used, and a client whose basis
has gone sends its context again.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from shoal.core.build.cache import CacheRecord, PruneOptions, contexts_to_prune
from shoal.lib.units import SECOND_NS

MAX_BYTES = 4 << 30
MAX_COUNT = 200
MAX_UNUSED_NS = 30 * 86400 * SECOND_NS
# contexts are deleted to keep this much of the disk free, or a fifth of a small disk
RESERVE_BYTES = 2 << 30
ARCHIVE, INDEX, TIMES = "archive", "index", "times"


class KeptContexts:
    """Each context is a folder below `root`, with its archive, the index of its pieces, and its files' times."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def folder(self, stacks: Sequence[str], name: str) -> Path:
        """`stacks`: those of the caller's token. Only tokens for exactly the same stacks share contexts."""
        return self._root / hashlib.sha256(json.dumps([sorted(stacks), name]).encode()).hexdigest()

    def records(self) -> list[CacheRecord]:
        """Return the contexts as parts of the build cache, the least recently used first."""
        found = []
        for folder in self._root.glob("*"):
            with suppress(FileNotFoundError):
                at_ns = folder.stat().st_mtime_ns
                record = CacheRecord(
                    id=folder.name,
                    kind="source.local",
                    description="the last context of a stack's build",
                    size_bytes=sum(each.stat().st_size for each in folder.iterdir()),
                    created_at_ns=at_ns,
                    last_used_at_ns=at_ns,
                )
                found.append(record)
        return sorted(found, key=lambda each: each.last_used_at_ns)

    def prune(self, options: PruneOptions) -> list[CacheRecord]:
        """Remove contexts, and return them."""
        if not (records := self.records()):
            return []
        return self._remove(contexts_to_prune(records, options, shutil.disk_usage(self._root).free, time.time_ns()))

    def trim(self) -> None:
        """Remove what exceeds the limits, or what the disk needs."""
        if not (records := self.records()):
            return
        self._remove([*records[:-MAX_COUNT], *(each for each in records if each.size_bytes > MAX_BYTES)])
        self.prune(PruneOptions(unused_ns=MAX_UNUSED_NS))
        reserve_bytes = min(RESERVE_BYTES, shutil.disk_usage(self._root).total // 5)
        self.prune(PruneOptions(max_used_bytes=MAX_BYTES, min_free_bytes=reserve_bytes))

    def _remove(self, records: list[CacheRecord]) -> list[CacheRecord]:
        for record in records:
            shutil.rmtree(self._root / record.id, ignore_errors=True)
        return records
