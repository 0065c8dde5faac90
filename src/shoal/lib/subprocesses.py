"""Starts a program without `fork`. uvloop would copy the daemon's page tables for each, which takes milliseconds."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Sequence
from typing import IO, Any

from shoal.lib.system_calls import pidfd_open


class Process:
    """Like that of asyncio, without a pipe for its input. Create it in the event loop's thread."""

    def __init__(self, popen: subprocess.Popen[bytes]) -> None:
        self._popen = popen
        self.pid = popen.pid
        self.stdout: asyncio.StreamReader | None = None
        self.stderr: asyncio.StreamReader | None = None
        self._pipes: list[asyncio.BaseTransport] = []
        self._ended = asyncio.Event()
        self._pidfd = pidfd_open(popen.pid)
        asyncio.get_running_loop().add_reader(self._pidfd, self._reap)

    @property
    def returncode(self) -> int | None:
        return self._popen.returncode

    def send_signal(self, number: int) -> None:
        self._popen.send_signal(number)

    async def wait(self) -> int:
        await self._ended.wait()
        return self._popen.returncode

    async def open_pipes(self, limit_bytes: int) -> None:
        self.stdout = await self._reader_of(self._popen.stdout, limit_bytes)
        self.stderr = await self._reader_of(self._popen.stderr, limit_bytes)

    def close_pipes(self) -> None:
        for pipe in self._pipes:
            pipe.close()

    async def _reader_of(self, pipe: IO[bytes] | None, limit_bytes: int) -> asyncio.StreamReader | None:
        if pipe is None:
            return None
        reader = asyncio.StreamReader(limit_bytes)
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), pipe
        )
        self._pipes.append(transport)
        return reader

    def _reap(self) -> None:
        asyncio.get_running_loop().remove_reader(self._pidfd)
        os.close(self._pidfd)
        self._popen.wait()
        self._ended.set()


def start_process(words: Sequence[str], **options: Any) -> Process:
    """`options` are those of `subprocess.Popen`, which uses `vfork`. Raises OSError."""
    return Process(subprocess.Popen(words, **options))
