"""A node's part in `shoal stack copy-data`: it holds data as of one moment, and hands that out under other names."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from shoal.agent.backups.consistent_copies import ConsistentCopies
from shoal.agent.backups.redis import saved_memory
from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.pieces import Receive, carry
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.switch import VolumeSwitch
from shoal.engine.engine import RuncEngine
from shoal.engine.project_files.carried_ledgers import LEDGERS, predate_ledgers
from shoal.engine.volumes.local_volumes import DATA
from shoal.engine.volumes.transfer import rsync
from shoal.engine.volumes.transfer.brought_copies import BroughtCopies
from shoal.engine.volumes.transfer.folders import copy_name
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.threads import in_own_thread
from shoal.model.backups import PAUSE
from shoal.model.base import Done
from shoal.model.volumes import calls
from shoal.model.volumes.stack_copies import HoldData, SettleCopies, StackCopyCall, TakeHeld
from shoal.rpc.relay import NodeEnd


class NodeStackCopies:
    """Serves one stream."""

    def __init__(
        self, engine: RuncEngine, parts: NodeParts, places: StagedCopies, end: NodeEnd, receive: Receive
    ) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._end = end
        self._receive = receive
        self._meter = ProgressMeter()

    async def handle(self, call: StackCopyCall) -> None:
        """Raises ShoalError."""
        try:
            if isinstance(call, HoldData):
                await self._hold(call)
            elif isinstance(call, SettleCopies):
                await self._settle(call)
                await self._end.send(Done())
            else:
                raise InvalidArgument("no data is held for this stream")
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None

    async def _hold(self, call: HoldData) -> None:
        async with contextlib.AsyncExitStack() as stack:
            self._meter.begin(f"taking the data of {call.stack}")
            async with self._meter.reported(self._end, lambda now: calls.Working(progress=now)):
                held = dict(zip(call.sources, await self._directories(call, stack), strict=True))
            await self._end.send(Done())
            while isinstance(take := await self._receive(), TakeHeld) and take.source in held:
                await (self._keep if take.move_id else self._send)(held.pop(take.source), take)
                await self._end.send(Done())
        raise InvalidArgument("only held data can be taken, and only once")

    async def _directories(self, call: HoldData, stack: contextlib.AsyncExitStack) -> Sequence[Path]:
        """Return a copy of each source in the form of a volume's directory, which lasts as long as `stack`."""
        names, pool = list(call.sources), self._parts.pool
        if call.origin_id and pool is not None:
            return await stack.enter_async_context(pool.standby_copy(call.origin_id, call.stack, names))
        if call.origin_id:
            raise ShoalError(f"{socket.gethostname()} has no pool")
        await self._parts.stamps.refuse_damaged(set(names).difference(call.unchecked))
        if pool is not None and await pool.has_together(names):
            async with saved_memory(self._engine, names):
                return await stack.enter_async_context(pool.snapshot_for_backup(names))
        place = await stack.enter_async_context(self._places.for_backup())
        directories = [place / str(number) for number in range(len(names))]
        for directory in directories:
            (directory / DATA).mkdir(parents=True)
        copies = ConsistentCopies(self._engine, self._parts, self._meter)
        size_bytes = await copies.size_bytes(names)
        packing = calls.PackArchive(volume=names[0], consistency=call.consistency, stop_seconds=call.stop_seconds)
        saving = saved_memory(self._engine, names) if call.consistency == PAUSE else contextlib.nullcontext("")
        async with self._places.reserving(size_bytes, ""), saving:
            self._meter.begin_filling("copying", self._places.staging_area.free_bytes, size_bytes)
            await copies.make(self._end, packing, names, directories)
        return directories

    async def _keep(self, held: Path, take: TakeHeld) -> None:
        copy, pool = self._places.of_move(take.move_id) / copy_name(take.volume), self._parts.pool
        # an earlier attempt may have left it
        await in_own_thread(self._places.staging_area.remove, copy)
        if pool is None or held.is_relative_to(self._places.staging_area.root):
            await asyncio.to_thread(held.rename, copy)
            return
        (copy / DATA).mkdir(parents=True)
        await pool.fill(copy / DATA, (held / DATA).resolve(), take.stack)
        if (ledgers := held / LEDGERS).is_dir() and not ledgers.is_symlink():
            await in_own_thread(partial(shutil.copytree, ledgers, copy / LEDGERS, symlinks=True))

    async def _send(self, held: Path, take: TakeHeld) -> None:
        async def connect(channel: rsync.Channel) -> None:
            await self._end.send(calls.RunWanted())
            await carry(self._end, self._receive, channel)

        await rsync.Passes(held / DATA).through(connect, may_have_links=True, is_last=True)
        if take.volume.startswith("/") and (names := [each.name for each in (held / LEDGERS).glob("*")]):
            await rsync.send_files(held / LEDGERS, names, LEDGERS, connect)

    async def _settle(self, call: SettleCopies) -> None:
        switch, brought = (
            VolumeSwitch(self._engine, self._parts, self._places),
            BroughtCopies(self._places.staging_area),
        )
        for name in call.volumes:
            await in_own_thread(predate_ledgers, self._places.of_move(call.move_id) / copy_name(name))
            # now and not after the switch, for which the tasks wait
            if call.is_kept_once and (last_id := brought.last_move_id(name)) and switch.has_arrived(last_id, name):
                await in_own_thread(brought.remove_replaced, name)
