"""Saves a stream in a file and computes its digest. A thread writes one part while the next one arrives."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path

from shoal.lib.threads import write_in_thread

# handing each piece to a thread would take longer than writing it
WRITTEN_AT_ONCE_BYTES = 2 << 20


async def receive(stream: AsyncIterator[bytes], path: Path) -> str:
    """Write a stream to a file; return the digest of its content."""
    digest = hashlib.sha256()
    writing: asyncio.Task[None] | None = None
    with path.open("wb") as file:

        def write(pieces: list[bytes]) -> None:
            for piece in pieces:
                digest.update(piece)
                file.write(piece)
            file.flush()

        try:
            async for pieces in _in_parts(stream):
                if writing is not None:
                    await writing
                writing = asyncio.create_task(write_in_thread(write, pieces))
        finally:
            # the file stays open until the thread is done with it
            if writing is not None:
                await writing
    return f"sha256:{digest.hexdigest()}"


async def _in_parts(stream: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    pieces: list[bytes] = []
    size = 0
    async for piece in stream:
        pieces.append(piece)
        size += len(piece)
        if size >= WRITTEN_AT_ONCE_BYTES:
            yield pieces
            pieces, size = [], 0
    yield pieces
