"""Keeps a member alive on a full disk: it refuses changes early, and writes to the log wait until there is room.

Waiting is safe: SQLite has committed nothing, and the member promises nothing before a write returns. Any other failed
write ends the member.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog

from shoal.errors import ShoalError, Unavailable
from shoal.lib.disk_space import explain, shortage
from shoal.raft.disk import DiskFull

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 1.0
# thousands of changes a second needn't each look at the disk
POLL_SECONDS = 0.05


class FullDisk:
    """Guards the writes of one member.

    Args:
        folder: the member's.
        fail_appended: fails the changes that are being replicated.
        transfer_leadership: to any other member. Raises ShoalError if there is none.
    """

    def __init__(
        self,
        folder: Path,
        fail_appended: Callable[[Unavailable], None],
        transfer_leadership: Callable[[], Awaitable[None]],
    ) -> None:
        self._folder = folder
        self._fail_appended = fail_appended
        self._transfer_leadership = transfer_leadership
        self._transfer: asyncio.Task[None] | None = None
        # why a write is waiting, empty if none is
        self._shortage = ""
        self._recheck_at = 0.0

    def refuse_changes(self) -> None:
        """Raise Unavailable while little room is left: the member needs it for its own log."""
        if self._shortage:
            raise Unavailable(f"the swarm cannot be changed: {self._shortage}")
        now = asyncio.get_running_loop().time()
        if now < self._recheck_at:
            return
        number = shortage(os.fspath(self._folder))
        if number:
            if self._transfer is None or self._transfer.done():
                self._transfer = asyncio.create_task(self._try_transfer(), name="raft full disk")
            raise Unavailable(f"the swarm cannot be changed: {explain(str(self._folder), number)}")
        self._recheck_at = now + POLL_SECONDS

    async def _try_transfer(self) -> None:
        with contextlib.suppress(ShoalError):
            await self._transfer_leadership()

    async def write(self, write: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Do a write to the log; while the disk is full, retry it."""
        while True:
            try:
                await write(*arguments)
                break
            except DiskFull as error:
                if not self._shortage:
                    self._shortage = error.message
                    _log.error("this manager waits for room on its disk", folder=str(self._folder))
                    self._fail_appended(Unavailable(f"{error}; the change may still be made when there is room"))
            await asyncio.sleep(RETRY_SECONDS)
        if self._shortage:
            self._shortage = ""
            _log.info("the disk has room again: this manager continues")

    async def stop(self) -> None:
        """Cancel a pending transfer of leadership."""
        if self._transfer is not None:
            self._transfer.cancel()
            await asyncio.gather(self._transfer, return_exceptions=True)
