"""Asynchronous reads and writes on pipes, terminals and sockets by file descriptor.

Nothing is buffered beyond a single read, so a slow reader blocks the writer at the other end.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from typing import Any

READ_BYTES = 32 * 1024


class Descriptor:
    """A non-blocking file descriptor, closed once by `close`. One reader and one writer at a time."""

    def __init__(self, number: int) -> None:
        os.set_blocking(number, False)
        self._number = number
        self._loop = asyncio.get_running_loop()
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def number(self) -> int:
        """The descriptor's number, or -1 once closed."""
        return self._number

    async def read(self, max_bytes: int = READ_BYTES) -> bytes:
        """Return available data, at least one byte; empty at end of file (for a terminal: after its last user)."""
        while self._number >= 0:
            try:
                return os.read(self._number, max_bytes)
            except BlockingIOError:
                await self._ready(self._loop.add_reader, self._loop.remove_reader)
            except OSError as error:
                if error.errno in {errno.EIO, errno.ECONNRESET}:
                    return b""
                raise
        return b""

    async def read_exactly(self, count: int) -> bytes:
        """Return exactly `count` bytes. Raises EOFError at end of file."""
        found = b""
        while len(found) < count:
            piece = await self.read(count - len(found))
            if not piece:
                raise EOFError("unexpected end of file")
            found += piece
        return found

    async def write(self, data: bytes) -> bool:
        """Write all of `data`; returns False if there is no reader any more."""
        rest = memoryview(data)
        while rest:
            if self._number < 0:
                return False
            try:
                rest = rest[os.write(self._number, rest) :]
            except BlockingIOError:
                await self._ready(self._loop.add_writer, self._loop.remove_writer)
            except OSError as error:
                if error.errno in {errno.EPIPE, errno.EIO, errno.ECONNRESET}:
                    return False
                raise
        return True

    async def _ready(self, add: Callable[..., Any], remove: Callable[[int], Any]) -> None:
        number = self._number
        ready: asyncio.Future[None] = self._loop.create_future()
        self._waiters.add(ready)
        add(number, resolve, ready)
        try:
            await ready
        finally:
            self._waiters.discard(ready)
            # if it was closed meanwhile, the number may belong to another file by now, and `close` has removed the
            # callback
            if self._number == number:
                remove(number)

    def close(self) -> None:
        """Close it; pending reads see end of file."""
        if self._number >= 0:
            number, self._number = self._number, -1
            self._loop.remove_reader(number)
            self._loop.remove_writer(number)
            os.close(number)
            for ready in self._waiters:
                resolve(ready)


def resolve(ready: asyncio.Future[None]) -> None:
    """Wake the task waiting for a descriptor."""
    if not ready.done():
        ready.set_result(None)
