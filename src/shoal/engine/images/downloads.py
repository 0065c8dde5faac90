"""Downloads of blobs, stored in `downloads/HEX`. An interrupted pull leaves them for the next one to resume.

A lock on the file shows other pulls, also those of daemons sharing the image root, that it is being fetched, and they
wait. Downloads that nobody resumes are deleted after a day.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import aiohttp
import structlog

from shoal.engine.images.content import Content, try_lock
from shoal.engine.images.formats import Blob
from shoal.engine.images.registry_errors import broken_blob, failure_text, unreachable
from shoal.engine.images.registry_http import FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS, RegistryHttp
from shoal.engine.images.unpack import digest_of_file
from shoal.lib.backoff import Backoff

_log = structlog.get_logger(__name__)

# waiting for another process's lock would block a thread, so it is polled
LOOK_SECONDS = 0.1
WRITTEN_AT_ONCE_BYTES = 1 << 20
# so that little is lost if the daemon is killed
LONGEST_WAIT_SECONDS = 0.5


class _RunningDigest:
    """The digest of a file that is written from beginning to end, so that it needn't be read again."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256()
        self._size = 0

    def add(self, piece: bytes, offset: int) -> None:
        """Take what is written at `offset`. A new beginning starts again; anything else that isn't adjacent is lost."""
        if offset == 0:
            self._hash, self._size = hashlib.sha256(), 0
        if offset == self._size:
            self._hash.update(piece)
            self._size += len(piece)

    def of(self, path: Path) -> str:
        """Return the digest of the file, which is read if not all of it was written just now."""
        return f"sha256:{self._hash.hexdigest()}" if self._size == path.stat().st_size else digest_of_file(path)


async def download(
    http: RegistryHttp, repository: str, blob: Blob, content: Content, told: Callable[[int], None]
) -> None:
    """Download a blob into `content` unless it exists. The caller protects the blobs (`holding_blobs`).

    Args:
        http: the registry.
        repository: path of the repository.
        blob: what to download.
        content: the store.
        told: called with the number of bytes received so far.

    Raises:
        ShoalError: the registry is unreachable, refuses, or sends the wrong content.
    """
    path = content.download_path(blob.digest)
    async with _alone_at(path, lambda: content.blob_path(blob.digest).exists(), told) as descriptor:
        if descriptor is None:
            return
        was_begun = os.fstat(descriptor).st_size > 0
        running = _RunningDigest()
        await _receive(http, f"/v2/{repository}/blobs/{blob.digest}", blob, descriptor, told, running)
        if await asyncio.to_thread(running.of, path) != blob.digest:
            os.ftruncate(descriptor, 0)
            if not was_begun and not http.uses_mirror:
                raise broken_blob(blob.digest)
            # an earlier attempt, or a mirror, left corrupt data
            http.leave_mirrors()
            await _receive(http, f"/v2/{repository}/blobs/{blob.digest}", blob, descriptor, told, running)
            if await asyncio.to_thread(running.of, path) != blob.digest:
                os.ftruncate(descriptor, 0)
                raise broken_blob(blob.digest)
        content.link_download(blob.digest)


@contextlib.asynccontextmanager
async def _alone_at(path: Path, is_done: Callable[[], bool], told: Callable[[int], None]) -> AsyncIterator[int | None]:
    """Open a file for exclusive writing; yields None if another pull has completed it."""
    while not is_done():
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            size = os.fstat(descriptor).st_size
            if try_lock(descriptor):
                # the file may have been deleted between opening and locking it
                if path.exists() and path.stat().st_ino == os.fstat(descriptor).st_ino and not is_done():
                    yield descriptor
                    return
            else:
                told(size)
                await asyncio.sleep(LOOK_SECONDS)
        finally:
            os.close(descriptor)
    yield None


async def _receive(
    http: RegistryHttp,
    path: str,
    blob: Blob,
    descriptor: int,
    told: Callable[[int], None],
    running: _RunningDigest,
) -> None:
    """Append to a file until the blob is complete. Only attempts without any progress count as failures."""
    backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
    fruitless = 0
    while (begin := os.fstat(descriptor).st_size) != blob.size:
        if begin > blob.size:
            os.ftruncate(descriptor, begin := 0)
        url = http.url
        try:
            await _receive_once(http, path, blob, descriptor, told, running)
            reason = "the response ended too early"
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            if isinstance(error, OSError) and not isinstance(
                error, (aiohttp.ClientError, ConnectionError, TimeoutError)
            ):
                raise  # the disk
            reason = failure_text(error)
        size = os.fstat(descriptor).st_size
        if size == blob.size:
            return
        http.leave_mirrors()
        if size > begin:
            fruitless = 0
            backoff.reset()
        else:
            fruitless += 1
        if fruitless >= http.attempts:
            raise unreachable(ConnectionError(reason), url, http.registry)
        delay = backoff.next_delay_seconds()
        _log.info("resuming a download", blob=blob.digest, bytes=size, reason=reason, delay=delay)
        await asyncio.sleep(delay)


async def _receive_once(
    http: RegistryHttp,
    path: str,
    blob: Blob,
    descriptor: int,
    told: Callable[[int], None],
    running: _RunningDigest,
) -> None:
    size = os.fstat(descriptor).st_size
    headers = {"Range": f"bytes={size}-"} if size else {}
    async with await http.ask("GET", path, headers) as response:
        if response.status != 206 or not response.headers.get("Content-Range", "").startswith(f"bytes {size}-"):
            # the server doesn't support ranges and starts from the beginning
            os.ftruncate(descriptor, size := 0)
        while pieces := await _read_together(response.content):
            if size + len(pieces) > blob.size:
                os.ftruncate(descriptor, 0)
                raise broken_blob(blob.digest)
            await asyncio.to_thread(_write, descriptor, pieces, size, running)
            size += len(pieces)
            told(size)


async def _read_together(content: aiohttp.StreamReader) -> bytes:
    """Return what arrives next, enough for a write if it comes soon; nothing at the end.

    A thread for each piece that arrives would take longer than the writing itself.
    """
    pieces = [await content.readany()]
    received = len(pieces[0])
    # an error is raised again by the next call, after this has been written
    with contextlib.suppress(aiohttp.ClientError, OSError, TimeoutError):
        async with asyncio.timeout(LONGEST_WAIT_SECONDS):
            while pieces[-1] and received < WRITTEN_AT_ONCE_BYTES:
                pieces.append(await content.readany())
                received += len(pieces[-1])
    return b"".join(pieces)


def _write(descriptor: int, piece: bytes, offset: int, running: _RunningDigest) -> None:
    running.add(piece, offset)
    view = memoryview(piece)
    while view:
        written = os.pwrite(descriptor, view, offset)
        view, offset = view[written:], offset + written
