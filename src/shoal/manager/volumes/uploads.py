"""Hands the pieces of an import from its client's requests to the driver of its move, one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from shoal.errors import Conflict

# a client whose source is slow sends empty pieces
MAX_SILENCE_SECONDS = 60.0
# how long a request waits for the driver, which may be pulling images
MAX_OFFER_SECONDS = 2.0
INTERRUPTED = "the transfer was interrupted: run the command again"


class Upload:
    """Exists only in the memory of the leader that has begun the import."""

    def __init__(self) -> None:
        self._pieces: asyncio.Queue[tuple[bytes, bool]] = asyncio.Queue(1)
        self._lock = asyncio.Lock()
        self._count = 0

    async def offer(self, number: int, data: bytes, ends_archive: bool) -> bool:
        """Return whether the piece was taken. Offering one again is harmless. Raises Conflict."""
        try:
            async with asyncio.timeout(MAX_OFFER_SECONDS), self._lock:
                if number > self._count:
                    raise Conflict(f"number: piece {self._count} is missing")
                if number == self._count:
                    await self._pieces.put((data, ends_archive))
                    self._count += 1
        except TimeoutError:
            return False
        return True

    async def next_archive(self) -> AsyncIterator[bytes]:
        """Raises Conflict if the client is gone."""
        has_ended = False
        while not has_ended:
            try:
                async with asyncio.timeout(MAX_SILENCE_SECONDS):
                    data, has_ended = await self._pieces.get()
            except TimeoutError:
                raise Conflict(INTERRUPTED) from None
            yield data
