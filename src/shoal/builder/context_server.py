"""Serves a listed context to BuildKit through a session, so that it only takes the files which have changed."""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from shoal.builder.context_listing import Listing
from shoal.builder.grpc import RESPONSE_HEADERS, STATUS, frame, messages
from shoal.builder.http2 import Stream
from shoal.core.build import file_sync
from shoal.core.build.file_sync import ContextFile
from shoal.lib.supervise import cancel_and_wait

BATCH_BYTES = 1 << 20
# The client has left out what is ignored. With this file, BuildKit doesn't read the context's own list again.
_NO_PATTERNS = b"#\n"
_NO_PATTERNS_FILE = ContextFile(b"Dockerfile.dockerignore", stat.S_IFREG | 0o644, len(_NO_PATTERNS), 0)


class ContextServer:
    def __init__(self, archive: Path, listing: Listing) -> None:
        self.shared_key = listing.key
        self._archive = archive
        self._listing = listing

    async def answer(self, call: Stream) -> None:
        """Answer one call of `file_sync.METHOD`. Raises StreamClosed."""
        is_for_dockerfile = dict(call.headers).get(b"dir-name") == b"dockerfile"
        files = [self._listing.dockerfile, _NO_PATTERNS_FILE] if is_for_dockerfile else self._listing.files
        # None: BuildKit has all that it needs
        wanted: asyncio.Queue[int | None] = asyncio.Queue()
        # it asks while the list is still on its way
        reading = asyncio.create_task(_read_requests(call, wanted))
        try:
            await call.respond(RESPONSE_HEADERS)
            await _send(call, map(file_sync.entry_packet, files))
            await call.write(frame(file_sync.END_OF_LIST))
            while (first := await wanted.get()) is not None:
                # the end only comes after the last of these
                ids = [first, *(wanted.get_nowait() for _ in range(wanted.qsize()))]
                await _send(call, self._contents(files, [each for each in ids if each is not None]))
                if None in ids:
                    break
            await call.write(frame(file_sync.END_OF_TRANSFER))
            await call.end(((STATUS, b"0"),))
        finally:
            await cancel_and_wait(reading)

    def _contents(self, files: Sequence[ContextFile], ids: Iterable[int]) -> Iterator[bytes]:
        with self._archive.open("rb") as archive:
            for file_id in ids:
                file = files[file_id]
                for start in range(0, file.size, BATCH_BYTES):
                    size = min(BATCH_BYTES, file.size - start)
                    is_own = file is _NO_PATTERNS_FILE
                    data = _NO_PATTERNS if is_own else os.pread(archive.fileno(), size, file.offset + start)
                    yield file_sync.data_packet(file_id, data)
                yield file_sync.data_packet(file_id, b"")


async def _read_requests(call: Stream, wanted: asyncio.Queue[int | None]) -> None:
    try:
        async for packet in messages(call):
            kind, file_id = file_sync.read_packet(packet)
            if kind != file_sync.REQUEST:
                return
            wanted.put_nowait(file_id)
    except ConnectionError:
        return
    finally:
        wanted.put_nowait(None)


async def _send(call: Stream, packets: Iterator[bytes]) -> None:
    def next_batch() -> bytes:
        batch = bytearray()
        while len(batch) < BATCH_BYTES and (packet := next(packets, None)) is not None:
            batch += frame(packet)
        return bytes(batch)

    while batch := await asyncio.to_thread(next_batch):
        await call.write(batch)
