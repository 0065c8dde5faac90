"""Starts a program without `fork`. uvloop would copy the daemon's page tables for each, which takes milliseconds."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Sequence
from typing import IO, Any

from shoal.lib.descriptors import READ_BYTES, Descriptor
from shoal.lib.system_calls import pidfd_open


class OutputPipe(Descriptor):
    """Not a transport of the event loop: uvloop 0.23 closes a pipe twice, and so can close another thread's file."""

    async def read(self, max_bytes: int = READ_BYTES) -> bytes:
        # otherwise, a program that writes faster than we read would hold up all other tasks
        await asyncio.sleep(0)
        return await super().read(max_bytes)


class Process:
    """Like that of asyncio, without a pipe for its input. Create it in the event loop's thread."""

    def __init__(self, popen: subprocess.Popen[bytes]) -> None:
        self._popen = popen
        self.pid = popen.pid
        self.stdout = _take_pipe(popen.stdout)
        self.stderr = _take_pipe(popen.stderr)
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

    def close_pipes(self) -> None:
        for pipe in (self.stdout, self.stderr):
            if pipe is not None:
                pipe.close()

    def _reap(self) -> None:
        asyncio.get_running_loop().remove_reader(self._pidfd)
        os.close(self._pidfd)
        self._popen.wait()
        self._ended.set()


def _take_pipe(file: IO[bytes] | None) -> OutputPipe | None:
    if file is None:
        return None
    with file:
        return OutputPipe(os.dup(file.fileno()))


def start_process(words: Sequence[str], **options: Any) -> Process:
    """`options` are those of `subprocess.Popen`, which uses `vfork`. Raises OSError."""
    return Process(subprocess.Popen(words, **options))
