"""Copies volumes as of one moment: with rsync, whose last pass is made while their writers are stopped or paused."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path

import msgspec

from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.pauses import paused
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.users import refuse_standalone_users, running_writers, saved_volume, without_writers
from shoal.core.services.data_sources import is_folder
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA, RECORD_FILE
from shoal.engine.volumes.transfer.changes import usage_of
from shoal.engine.volumes.transfer.programs import require
from shoal.engine.volumes.transfer.rsync import passes_for
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.threads import in_own_thread
from shoal.model.backups import PAUSE
from shoal.model.volumes import calls
from shoal.rpc.relay import NodeEnd

# the longest that a backup keeps a service from working, besides the time that it takes to stop
MAX_STILL_SECONDS = 300.0


class ConsistentCopies:
    def __init__(self, engine: RuncEngine, parts: NodeParts, meter: ProgressMeter) -> None:
        self._engine = engine
        self._parts = parts
        self._meter = meter

    async def size_bytes(self, names: Sequence[str]) -> int:
        paths = [Path(saved_volume(self._engine, name).mountpoint) for name in names]
        return sum([(await in_own_thread(usage_of, path)).size_bytes for path in paths])

    async def make(
        self, end: NodeEnd, call: calls.SaveSnapshots | calls.PackArchive, names: list[str], directories: list[Path]
    ) -> None:
        """Fill the directories with the volumes' files as of one moment."""
        require("rsync")
        volumes = [saved_volume(self._engine, name) for name in names]
        if call.consistency != PAUSE:
            refuse_standalone_users(running_writers(self._engine, names))
        copies = [
            (passes_for(Path(each.mountpoint)), path / DATA) for each, path in zip(volumes, directories, strict=True)
        ]
        for volume, directory in zip(volumes, directories, strict=True):
            (directory / RECORD_FILE).write_bytes(msgspec.json.encode(volume))
        for passes, target in copies:
            # the second pass takes what has changed during the first, which may have been long
            flaws = [await passes.to_directory(target, is_last=False) for _ in range(2)]
            if not passes.has_passed:
                raise ShoalError(f"rsync failed: {flaws[-1]}")
        self._meter.begin("copying the last changes")
        async with self.without_writes(end, call, names):
            for passes, target in copies:
                await passes.to_directory(target, is_last=True)
            for name, directory in zip(names, directories, strict=True):
                if is_folder(name):
                    await in_own_thread(self._engine.ledgers.pack, name, directory)

    @contextlib.asynccontextmanager
    async def without_writes(
        self, end: NodeEnd, call: calls.SaveSnapshots | calls.PackArchive, names: list[str]
    ) -> AsyncIterator[None]:
        """Keep the volumes' writers paused or stopped during the block, as the call asks. Raises Conflict."""
        still = self._paused(names) if call.consistency == PAUSE else self._stopped(end, names)
        try:
            async with asyncio.timeout(call.stop_seconds + MAX_STILL_SECONDS), still:
                yield
        except TimeoutError:
            raise Conflict(
                f"the service would have been away for more than {MAX_STILL_SECONDS:g} s, and goes on: "
                "back up a dump instead of the files"
            ) from None

    @contextlib.asynccontextmanager
    async def _stopped(self, end: NodeEnd, names: Sequence[str]) -> AsyncIterator[None]:
        async with self._parts.gates.holding(names):
            if running_writers(self._engine, names):
                await end.send(calls.StopWanted())
            while writers := running_writers(self._engine, names):
                with contextlib.suppress(NotFound):
                    await self._engine.wait(writers[0].id)
            with without_writers(self._engine, names):
                yield

    @contextlib.asynccontextmanager
    async def _paused(self, names: Sequence[str]) -> AsyncIterator[None]:
        writers = partial(running_writers, self._engine, names)
        async with self._parts.gates.holding(names), paused(self._engine, self._parts.clock, writers) as check_still:
            yield
            check_still()
