"""The leader's part in `shoal stack copy-data`: it stores the moves, and fills their copies. Raises ShoalError."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

import structlog

from shoal.core.data.backups.mount_labels import consistency_of_volume
from shoal.core.data.backups.readiness import longest_stop_ns, stopping_writers
from shoal.core.data.copies.damage import sources_with_accepted_damage
from shoal.core.data.stack_copies.pairs import entries_of
from shoal.core.data.stack_copies.plan import CopyOrder, CopyPlan, plan_copy, writes_of
from shoal.core.data.standby.copies import PROMISED_AGE_NS
from shoal.core.data.standby.pooling import is_standby_on, pool_of
from shoal.core.data.volumes.inventory import FOLDER, Inventory
from shoal.core.effects.harm import harmful
from shoal.core.effects.keys import key_of
from shoal.core.tokens import stack_copies as rights
from shoal.core.tokens.scope import scope_of_actor
from shoal.core.versions import check_upgraded
from shoal.errors import Conflict, ShoalError, Unavailable
from shoal.lib.supervise import cancel_and_wait, gather
from shoal.lib.units import SECOND_NS
from shoal.manager.lookup import find_node
from shoal.manager.volumes.nodes import relay_pieces, request_of_node, stream_to, survey_folders
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import PAUSE, STOP
from shoal.model.base import Done, replace
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.moves import MOVES, Move, Phase, Progress
from shoal.model.volumes.stack_copies import HoldData, Original, SettleCopies, StackCopy, StackCopyRequest, TakeHeld
from shoal.model.volumes.standby import STANDBYS, standby_key
from shoal.rpc.relay import ManagerEnd, expect
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# for the other nodes' checks, and for the first move's copying
MAX_WAIT_SECONDS = 24 * 3600.0
POLL_SECONDS = 0.1
# waits until a function of the store gives no reason, for so many seconds at most
Until = Callable[[Callable[[View], str], float], Awaitable[None]]


async def begin_copy(work: DataWork, target: str, request: StackCopyRequest, actor: str) -> CopyPlan:
    """Store the moves, unless it is a dry run."""
    source = request.source
    check_upgraded(work.store.view, since="0.10")
    if (scope := scope_of_actor(work.store.view, actor, work.clock.now_ns())) is not None:
        rights.check_stacks(work.store.view, scope, source, target)
    unreadable = await _unreadable_folders(work, source)

    def plan(view: View) -> Planned[CopyPlan]:
        order = CopyOrder(source, target, find_node(view, request.node) if request.node else None, unreadable)
        planned = plan_copy(view, order, work.ids.new, work.store.clock.now_ns())
        if scope is not None:
            rights.check_plan(scope, planned, target)
        if request.is_dry_run:
            return Planned([], planned)
        for effect in harmful(planned.effects):
            if key_of(effect) not in request.accepted:
                raise Conflict(f"nobody has accepted that {effect.text}: run the command again")
        return Planned(writes_of(view, planned, target), planned)

    return await work.store.update(plan)


async def _unreadable_folders(work: DataWork, stack: str) -> dict[str, str]:
    """Only its node knows that a path is a single file, for example. The plan refuses a node that is down."""
    view, reasons = work.store.view, dict[str, str]()
    folders = [each for each in entries_of(view, Inventory(view), stack) if each.kind == FOLDER and each.node_id]
    for node_id in {each.node_id for each in folders}:
        with contextlib.suppress(Unavailable):
            found = await survey_folders(work, node_id, {each.name for each in folders if each.node_id == node_id})
            reasons |= {each.path: each.obstacle for each in found.folders if each.obstacle}
    return reasons


async def fill_copies(work: DataWork, move: Move, copy: StackCopy, until: Until) -> None:
    """Return when the copies of a move are filled. The first move does that for all, and starts over if it is cut."""
    first_id, *other_ids = copy.move_ids
    if move.id != first_id:
        await until(lambda view: _unless_past(view, [first_id], Phase.COPYING), MAX_WAIT_SECONDS)
        return
    await until(lambda view: _unless_past(view, other_ids, Phase.CHECKING), MAX_WAIT_SECONDS)
    moves = [move, *filter(None, (MOVES.get(work.store.view, each) for each in other_ids))]
    await _Filling(work, copy, moves).run()


def _unless_past(view: View, move_ids: Sequence[str], phase: Phase) -> str:
    """Return a reason to wait until these moves have left a phase. Raises Conflict if one has failed."""
    order = list(Phase)
    for move in (MOVES.get(view, each) for each in move_ids):
        if move is None or move.phase == Phase.FAILED:
            raise Conflict(move.error if move is not None else "the copy to another node has ended")
        if order.index(move.phase) <= order.index(phase):
            return f"{move.volumes[0]} comes first"
    return ""


class _Filling:
    def __init__(self, work: DataWork, copy: StackCopy, moves: Sequence[Move]) -> None:
        self._work = work
        self._copy = copy
        self._moves = moves
        self._parts = [
            (move, name, original)
            for move in moves
            for name, original in (move.stack_copy.originals.items() if move.stack_copy else ())
        ]

    async def run(self) -> None:
        self._report(f"taking the data of {self._copy.source_stack}")
        async with contextlib.AsyncExitStack() as streams:
            holder_ids = await self._holder_ids()
            ends = {
                node_id: await streams.enter_async_context(stream_to(self._work, holder_id))
                for node_id, holder_id in holder_ids.items()
            }
            holdings = [asyncio.create_task(self._hold(ends[each], each, holder_ids[each])) for each in ends]
            try:
                await gather(*holdings)
            finally:
                await cancel_and_wait(*holdings)
            for move, name, original in self._parts:
                self._report(f"copying {original.name}")
                take = TakeHeld(source=original.name, volume=name, stack=self._copy.target_stack)
                if holder_ids[original.node_id] == move.target_id:
                    await ends[original.node_id].request(replace(take, move_id=move.id))
                else:
                    await self._stage_in_pool(move, name, original)
                    await self._send(ends[original.node_id], move, take)
        for move in self._moves:
            settle = SettleCopies(move_id=move.id, volumes=move.volumes, is_kept_once=self._copy.is_kept_once)
            await request_of_node(self._work, move.target_id, settle)

    async def _holder_ids(self) -> dict[str, str]:
        """Return from which node the data of each is read: itself, or a target that has its standby copy."""
        node_ids = {original.node_id for _, _, original in self._parts}
        holder_ids = {node_id: node_id for node_id in sorted(node_ids)}
        if len(node_ids) > 1 or len(self._moves) > 1:
            return holder_ids
        (node_id,), (move,) = node_ids, self._moves
        key = standby_key(node_id, self._copy.source_stack)
        standby = STANDBYS.get(self._work.store.view, key)
        if standby is None or standby.standby_id != move.target_id or standby.error:
            return holder_ids
        if (
            not set(standby.sources)
            .difference(pool_of(self._work.store.view, node_id).with_subvolumes)
            .issuperset(self._sources_on(node_id))
        ):
            return holder_ids
        # what was written before the command must be in the copy
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROMISED_AGE_NS / SECOND_NS):
                while self._work.standby_times_ns.get(key, 0) < move.started_at_ns:  # noqa: ASYNC110 - no event tells it
                    await asyncio.sleep(POLL_SECONDS)
                return {node_id: move.target_id}
        return holder_ids

    def _sources_on(self, node_id: str) -> tuple[str, ...]:
        return tuple(original.name for _, _, original in self._parts if original.node_id == node_id)

    async def _hold(self, end: ManagerEnd, node_id: str, holder_id: str) -> None:
        store, sources = self._work.store, self._sources_on(node_id)

        def stop(view: View) -> Planned[None]:
            return Planned(stopping_writers(view, sources, node_id, self._work.ids.new, store.clock.now_ns()), None)

        must_stop = any(consistency_of_volume(store.view, each, node_id) == STOP for each in sources)
        await end.send(
            HoldData(
                sources=sources,
                stack=self._copy.source_stack,
                consistency=STOP if must_stop else PAUSE,
                stop_seconds=longest_stop_ns(store.view, sources, node_id) / SECOND_NS,
                unchecked=sources_with_accepted_damage(store.view, sources, node_id),
                origin_id=node_id if holder_id != node_id else "",
            )
        )
        while not isinstance(frame := await end.receive(), Done):
            if isinstance(frame, calls.StopWanted):
                await store.update_with_retries(stop)
            else:
                self._work.progress[self._moves[0].id] = expect(frame, calls.Working).progress

    async def _stage_in_pool(self, move: Move, name: str, original: Original) -> None:
        """Let pooled data arrive in the pool, so that it needn't be copied again."""
        view = self._work.store.view
        if not is_standby_on(view) or original.name not in pool_of(view, original.node_id).stacks:
            return
        call = pool_calls.StageInPool(move_id=move.id, stacks={name: self._copy.target_stack})
        try:
            await request_of_node(self._work, move.target_id, call)
        except Unavailable:
            raise
        except ShoalError as error:
            _log.warning("data arrives outside the pool", volumes=(name,), reason=error.message)

    async def _send(self, source: ManagerEnd, move: Move, take: TakeHeld) -> None:
        def count(size_bytes: int) -> None:
            progress = self._work.progress[self._moves[0].id]
            self._work.progress[self._moves[0].id] = replace(progress, done_bytes=progress.done_bytes + size_bytes)

        async with stream_to(self._work, move.target_id) as target:
            await source.send(take)
            while isinstance(frame := await source.receive(), calls.RunWanted):
                await target.send(calls.ReceiveCopy(move_id=move.id, volume=take.volume))
                await relay_pieces(source, target, count)
                expect(await target.receive(), Done)
            expect(frame, Done)

    def _report(self, text: str) -> None:
        self._work.progress[self._moves[0].id] = Progress(text=text)
