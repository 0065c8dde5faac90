"""A node's part in imports and exports."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from pathlib import Path

from shoal.agent.backups.consistent_copies import ConsistentCopies
from shoal.agent.backups.redis import saved_memory
from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.pieces import Receive
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import running_writers, saved_volume, without_writers
from shoal.core.services.data_sources import is_folder
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA
from shoal.engine.volumes.transfer.archives import pack_volume, unpack_volume
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.backups import LIVE, PAUSE
from shoal.model.base import Done
from shoal.model.volumes import calls
from shoal.rpc.relay import NodeEnd

ArchiveCall = calls.UnpackArchive | calls.PackArchive


class NodeArchives:
    """Serves one request."""

    def __init__(
        self, engine: RuncEngine, parts: NodeParts, places: StagedCopies, end: NodeEnd, receive: Receive
    ) -> None:
        self._engine = engine
        self._stamps = parts.stamps
        self._places = places
        self._end = end
        self._receive = receive
        self._meter = ProgressMeter()
        self._copies = ConsistentCopies(engine, parts, self._meter)
        self._sent_bytes = self._unacknowledged = 0

    async def handle(self, call: ArchiveCall) -> None:
        """Raises ShoalError."""
        warning = ""
        try:
            if isinstance(call, calls.UnpackArchive):
                warning = await self._unpack(call)
            elif call.set_aside_at_ns:
                await self._pack_set_aside(call)
            else:
                await self._pack(call)
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None
        await self._end.send(Done(warning=warning))

    async def _unpack(self, call: calls.UnpackArchive) -> str:
        directory, replaced = self._places.of_move(call.move_id) / copy_name(call.volume), None
        directory.mkdir()
        with contextlib.suppress(NotFound):
            replaced = Path(saved_volume(self._engine, call.volume).mountpoint)
        writing, reading = socket.socketpair()

        def unpack() -> str:
            with reading, reading.makefile("rb") as stream:
                return unpack_volume(stream, directory / DATA, replaced, self._places.staging_area.check_space)

        unpacking = asyncio.gather(in_own_thread(unpack), return_exceptions=True)
        try:
            # if the thread has given up, it says why
            with writing, contextlib.suppress(ConnectionError):
                writing.setblocking(False)
                while data := await self._next_piece():
                    await asyncio.get_running_loop().sock_sendall(writing, data)
        finally:
            (outcome,) = await uninterrupted(unpacking)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    async def _next_piece(self) -> bytes:
        await self._end.send(Done())
        if not isinstance(piece := await self._receive(), calls.CopyPiece):
            raise InvalidArgument("only the pieces of an archive can be unpacked")
        return piece.data

    async def _pack_set_aside(self, call: calls.PackArchive) -> None:
        staging_area = self._places.staging_area
        if is_folder(call.volume):
            source = HostFolders(staging_area).old_place(call.volume, call.set_aside_at_ns)
        else:
            source = staging_area.replaced_place(copy_name(call.volume), call.set_aside_at_ns) / DATA
        if not await asyncio.to_thread(source.is_dir):
            raise NotFound(
                f"{socket.gethostname()} no longer has that data of {call.volume}: it was removed, or used again"
            )
        staging_area.pool.require(source)
        await self._send(await pack_volume(source, self._send, may_change=False), max_unacknowledged=0)

    async def _pack(self, call: calls.PackArchive) -> None:
        names, places = [call.volume], self._places
        source = Path(saved_volume(self._engine, call.volume).mountpoint)
        if is_folder(call.volume) and (obstacle := HostFolders(places.staging_area).obstacle(call.volume)):
            raise Conflict(f"{call.volume} can't be exported: {obstacle}")
        if call.is_checked:
            await self._stamps.refuse_damaged(names)
        size_bytes, is_live = await self._copies.size_bytes(names), call.consistency == LIVE
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(self._meter.reported(self._end, lambda now: calls.Working(progress=now)))
            if call.consistency == PAUSE and (
                lack := await stack.enter_async_context(saved_memory(self._engine, names))
            ):
                raise Conflict(f"{call.volume} can't be exported without --consistency stop: {lack}")
            if not is_live and running_writers(self._engine, names):
                # from a copy, so that the writers never wait for the client
                place = await stack.enter_async_context(places.for_backup())
                (source := place / DATA).mkdir()
                async with places.reserving(size_bytes, ", or scale its services to 0 first"):
                    self._meter.begin_filling("copying", places.staging_area.free_bytes, size_bytes)
                    await self._copies.make(self._end, call, names, [place])
            elif not is_live:
                stack.enter_context(without_writers(self._engine, names))
            self._meter.begin("sending", lambda: self._sent_bytes, size_bytes)
            last = await pack_volume(source, self._send, may_change=is_live)
        await self._send(last, max_unacknowledged=0)

    async def _send(self, data: bytes, max_unacknowledged: int = calls.MAX_COPY_FRAMES - 1) -> None:
        await self._end.send(calls.CopyPiece(data=data))
        self._sent_bytes += len(data)
        self._unacknowledged += 1
        while self._unacknowledged > max_unacknowledged:
            await self._receive()
            self._unacknowledged -= 1
