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
from shoal.engine.images.layers.unpack import digest_of_file
from shoal.engine.images.registry.client import FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS, RegistryHttp
from shoal.engine.images.registry.errors import broken_blob, failure_text
from shoal.engine.images.registry.hosts import RegistryEndpoint
from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.threads import write_in_thread

_log = structlog.get_logger(__name__)

# waiting for another process's lock would block a thread, so it is polled
POLL_SECONDS = 0.1
WRITTEN_AT_ONCE_BYTES = 1 << 20
# so that little is lost if the daemon is killed
LONGEST_WAIT_SECONDS = 0.5
# an attempt at a mirror that brings less counts as a failure: the registry itself may do better
LEAST_MIRROR_BYTES = 1 << 15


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
    http: RegistryHttp, repository: str, blob: Blob, content: Content, on_progress: Callable[[int], None]
) -> None:
    """Download a blob into `content` unless it exists. The caller protects the blobs (`holding_blobs`).

    Args:
        http: the registry.
        repository: path of the repository.
        blob: what to download.
        content: the store.
        on_progress: called with the number of bytes received so far.

    Raises:
        ShoalError: the registry is unreachable, refuses, or sends the wrong content.
    """
    path = content.download_path(blob.digest)
    async with _alone_at(path, lambda: content.blob_path(blob.digest).exists(), on_progress) as descriptor:
        if descriptor is None:
            return
        was_begun = os.fstat(descriptor).st_size > 0
        running = _RunningDigest()
        while True:
            senders = await _receive(
                http, f"/v2/{repository}/blobs/{blob.digest}", blob, descriptor, on_progress, running
            )
            if await asyncio.to_thread(running.of, path) == blob.digest:
                break
            os.ftruncate(descriptor, 0)
            # if parts came from an earlier pull or from several endpoints, nobody knows which was corrupt
            if not was_begun and len(senders) <= 1:
                if not senders:
                    raise broken_blob(blob.digest)
                http.give_up(senders.pop(), broken_blob(blob.digest))
            was_begun = False
        content.link_download(blob.digest)


@contextlib.asynccontextmanager
async def _alone_at(
    path: Path, is_done: Callable[[], bool], on_progress: Callable[[int], None]
) -> AsyncIterator[int | None]:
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
                on_progress(size)
                await asyncio.sleep(POLL_SECONDS)
        finally:
            os.close(descriptor)
    yield None


async def _receive(
    http: RegistryHttp,
    path: str,
    blob: Blob,
    descriptor: int,
    on_progress: Callable[[int], None],
    running: _RunningDigest,
) -> set[RegistryEndpoint]:
    """Append to a file until the blob is complete; return who sent parts of it.

    Only attempts that get no further than earlier ones count as failures.
    """
    backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
    senders: set[RegistryEndpoint] = set()
    fruitless = furthest = 0
    while (begin := os.fstat(descriptor).st_size) != blob.size:
        if begin > blob.size:
            os.ftruncate(descriptor, begin := 0)
        endpoint, response = await http.get(path, {"Range": f"bytes={begin}-"} if begin else {})
        senders.add(endpoint)
        try:
            failure = await _receive_once(response, blob, descriptor, on_progress, running)
        except ShoalError as error:
            http.give_up(endpoint, error)
            continue
        size = os.fstat(descriptor).st_size
        if size == blob.size:
            break
        has_advanced = size - max(begin, furthest) >= (LEAST_MIRROR_BYTES if endpoint.is_mirror else 1)
        fruitless, furthest = 0 if has_advanced else fruitless + 1, max(size, furthest)
        if fruitless >= http.attempts:
            http.give_up(endpoint, http.broken_off(endpoint, failure))
            fruitless = furthest = 0
        if not fruitless:
            backoff.reset()
        delay = backoff.next_delay_seconds()
        _log.info("resuming a download", blob=blob.digest, bytes=size, reason=failure_text(failure), delay=delay)
        await asyncio.sleep(delay)
    return senders


async def _receive_once(
    response: aiohttp.ClientResponse,
    blob: Blob,
    descriptor: int,
    on_progress: Callable[[int], None],
    running: _RunningDigest,
) -> Exception:
    """Write what a response brings; return the reason in case that isn't all. Raises ShoalError if it is too much."""
    size = os.fstat(descriptor).st_size
    async with response:
        if response.status != 206 or not response.headers.get("Content-Range", "").startswith(f"bytes {size}-"):
            # the server doesn't support ranges and starts from the beginning
            os.ftruncate(descriptor, size := 0)
        while True:
            try:
                pieces = await _read_together(response.content)
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                return error
            if not pieces:
                return ConnectionError("the response ended too early")
            if size + len(pieces) > blob.size:
                os.ftruncate(descriptor, 0)
                raise broken_blob(blob.digest)
            await write_in_thread(_write, descriptor, pieces, size, running)
            size += len(pieces)
            on_progress(size)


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
