"""The leader's requests to nodes about their data, and the relay between two nodes' rsyncs."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass

from shoal.core.services.data_sources import is_folder
from shoal.errors import Unavailable
from shoal.lib.free_pages import FREE_PAGES
from shoal.lib.supervise import cancel_and_wait, gather
from shoal.manager.volumes.work import DataWork
from shoal.model.base import Call, Done
from shoal.model.objects import node_name
from shoal.model.volumes import calls
from shoal.model.volumes.moves import Move
from shoal.rpc.relay import A, ManagerEnd, expect


@contextlib.asynccontextmanager
async def stream_to(work: DataWork, node_id: str, *, ends_with_session: bool = False) -> AsyncIterator[ManagerEnd]:
    """Provide a stream to a node. Raises Unavailable."""
    node, session = work.store.view.node(node_id), work.dispatcher.session_of(node_id)
    name = node_name(node, node_id)
    if node is None or session is None:
        raise Unavailable(f"node {name} is not connected")
    stream = await session.streams.open()
    stream.ends_with_session = ends_with_session
    end = ManagerEnd(stream, name)
    try:
        yield end
    finally:
        end.close()


async def request_of_node(work: DataWork, node_id: str, call: Call[A]) -> A:
    """Return a node's answer. Raises like `stream_to`, or the node's refusal."""
    async with stream_to(work, node_id) as end:
        return await end.request(call)


async def follow_request(work: DataWork, node_id: str, call: Call[A], key: str) -> A:
    """Like `request_of_node`, and keep the progress that the node reports under `key`."""
    async with stream_to(work, node_id) as end:
        await end.send(call)
        while isinstance(frame := await end.receive(), calls.Working):
            work.progress[key] = frame.progress
        return expect(frame, call.response_type())


async def survey_folders(
    work: DataWork, node_id: str, names: Iterable[str], *, with_sizes: bool = False, allows_files: bool = False
) -> calls.FoldersFound:
    """Return those of these names that are paths on a node. Raises like `stream_to`."""
    paths = tuple(filter(is_folder, names))
    if not paths:
        return calls.FoldersFound(folders=())
    call = calls.SurveyFolders(paths=paths, with_sizes=with_sizes, allows_files=allows_files)
    return await request_of_node(work, node_id, call)


async def find_shared_folders(work: DataWork, move: Move) -> tuple[str, ...]:
    """Return the folders of a move that are the very same on both nodes, as on NFS. Raises like `stream_to`."""
    paths = tuple(each.path for each in (await survey_folders(work, move.target_id, move.volumes)).folders)
    if not paths:
        return ()
    call = calls.MarkFolders(paths=paths, mark=f".shoal-move-{move.id}")
    async with stream_to(work, move.source_id) as source:
        await source.request(call)
        marks = await survey_folders(work, move.target_id, (f"{path}/{call.mark}" for path in paths))
        await source.request(call)
    return tuple(each.path.removesuffix(f"/{call.mark}") for each in marks.folders)


class KeptStreams:
    """One stream to each node for a series of requests, since opening one takes four round trips."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._ends: dict[str, ManagerEnd] = {}
        self._closing = contextlib.AsyncExitStack()

    async def to(self, node_id: str) -> ManagerEnd:
        """Return the stream to a node. Raises like `stream_to`."""
        if node_id not in self._ends:
            self._ends[node_id] = await self._closing.enter_async_context(stream_to(self._work, node_id))
        return self._ends[node_id]

    async def open_together(self, node_ids: Iterable[str]) -> None:
        """Open the streams to several nodes at the same time. Raises like `stream_to`."""
        openings = [asyncio.create_task(self.to(node_id)) for node_id in dict.fromkeys(node_ids)]
        try:
            await gather(*openings)
        finally:
            await cancel_and_wait(*openings)

    async def request(self, node_id: str, call: Call[A]) -> A:
        """Like `request_of_node`."""
        return await (await self.to(node_id)).request(call)

    async def close(self) -> None:
        """Close the streams, as is necessary after any error. Later requests get new ones."""
        self._ends.clear()
        await self._closing.aclose()


async def relay_pass(streams: KeptStreams, move: Move, call: calls.SendCopy, count: Callable[[int], None]) -> str:
    """Have one pass of a copy made, and `count` its bytes; return its flaw. Raises like `stream_to`."""
    source, target = await streams.to(move.source_id), await streams.to(move.target_id)
    await source.send(call)
    while isinstance(frame := await source.receive(), calls.RunWanted):
        await target.send(calls.ReceiveCopy(move_id=move.id, volume=call.volume))
        await relay_pieces(source, target, count)
        expect(await target.receive(), Done)
    return expect(frame, calls.PassEnded).flaw


async def relay_pieces(source: ManagerEnd, target: ManagerEnd, count: Callable[[int], None]) -> None:
    """Connect the programs of two nodes until both have ended, and `count` the source's bytes."""
    with FREE_PAGES.kept():
        await _relay_run(_Side(source), _Side(target), count)


@dataclass
class _Side:
    end: ManagerEnd
    has_closed: bool = False
    unacknowledged: int = 0


async def _relay_run(source: _Side, target: _Side, count: Callable[[int], None]) -> None:
    """Forward pieces and their acknowledgements, until both sides have sent their last and taken the other's."""

    async def forward(one: _Side, other: _Side) -> None:
        while not (one.has_closed and other.has_closed) or other.unacknowledged:
            frame = await one.end.receive()
            if isinstance(frame, calls.CopyPiece):
                one.has_closed = not frame.data
                one.unacknowledged += 1
                count(len(frame.data) if one is source else 0)
                await other.end.send(frame)
            else:
                other.unacknowledged -= 1
                await other.end.send(expect(frame, calls.CopyPieceTaken))

    directions = [asyncio.create_task(forward(source, target)), asyncio.create_task(forward(target, source))]
    try:
        await gather(*directions)
    finally:
        await cancel_and_wait(*directions)
