"""Applies `lib/tcp/short_queues.py` to the connections of restic and its ssh, which have no such option themselves."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import structlog

from shoal.lib.supervise import cancel_and_wait
from shoal.lib.system_calls import pidfd_getfd, pidfd_open
from shoal.lib.tcp.short_queues import pace, use_bbr

_log = structlog.get_logger(__name__)

PERIOD_SECONDS = 0.2


@contextlib.asynccontextmanager
async def keeping_queues_short(pid: int) -> AsyncIterator[None]:
    """Adjust the connections of a process and its descendants during the block. Needs Linux 5.6."""
    adjusting = asyncio.create_task(_keep_adjusting(pid), name="pace of uploads")
    try:
        yield
    finally:
        await cancel_and_wait(adjusting)


async def _keep_adjusting(pid: int) -> None:
    try:
        while True:
            await asyncio.sleep(PERIOD_SECONDS)
            await asyncio.to_thread(_adjust, pid)
    except OSError as error:
        _log.info("an upload can't be paced, and may fill a slow link", reason=str(error))


def _adjust(pid: int) -> None:
    # processes and threads end at any time
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for connection in _sockets_of(pid):
            # not every socket is one of TCP
            with connection, contextlib.suppress(OSError):
                if not use_bbr(connection):
                    pace(connection)
        for thread in Path(f"/proc/{pid}/task").iterdir():
            for child in (thread / "children").read_text().split():
                _adjust(int(child))


def _sockets_of(pid: int) -> Iterator[socket.socket]:
    """Yield copies of a process's sockets, which the caller closes."""
    process = pidfd_open(pid)
    try:
        for path in Path(f"/proc/{pid}/fd").iterdir():
            if path.is_socket() and (copy := pidfd_getfd(process, int(path.name))) is not None:
                try:
                    connection = socket.socket(fileno=copy)
                except OSError:
                    # the process has reused the number for a file
                    os.close(copy)
                else:
                    yield connection
    finally:
        os.close(process)
