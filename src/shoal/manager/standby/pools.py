"""Looks after one node's pool: keeps its record up to date, and moves data into it or out of it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence

import structlog

from shoal.core.data.standby.copies import ROUND_SECONDS
from shoal.core.data.standby.last_copies import awaited_copies
from shoal.core.data.standby.pooling import (
    MoveWithinNode,
    due_moves,
    is_standby_on,
    pool_of,
    reason_to_stay,
    tasks_with,
)
from shoal.core.data.volumes.moves.steps import plan_replacements
from shoal.errors import Conflict, NotLeader, ShoalError, Unavailable
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.standby.copier import copy_among
from shoal.manager.volumes.nodes import KeptStreams, request_of_node, stream_to
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.base import Done, replace
from shoal.model.states import TaskState
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.standby import NODE_POOLS, STANDBYS, NodePool, Standby
from shoal.rpc.relay import expect
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 1.0
# seldom, since an attempt may stop tasks for a moment
FAILED_MOVE_RETRY_SECONDS = 600.0
# for one group's tasks to run again, before the next group is stopped
STARTING_SECONDS = 120.0
# for an update or a job to end
MAX_WAIT_SECONDS = 900.0


class PoolTender:
    """`on_report` gets the node's answers. `restarting` is shared by all nodes: one group restarts at a time."""

    def __init__(
        self,
        work: DataWork,
        node_id: str,
        on_report: Callable[[str, pool_calls.PoolFound], None],
        restarting: asyncio.Lock,
    ) -> None:
        self._work = work
        self._store = work.store
        self._node_id = node_id
        self._on_report = on_report
        self._restarting = restarting
        self._streams = KeptStreams(work)
        self._reading = asyncio.Lock()
        self._move_errors: dict[str, str] = {}
        self._retry_at_seconds: dict[str, float] = {}

    async def run(self) -> None:
        """Run until cancelled. Raises NotLeader."""
        moving = asyncio.create_task(self._keep_moving(), name="moves within a node")
        try:
            while not moving.done():
                try:
                    await self._tend()
                except Unavailable:
                    await asyncio.sleep(RETRY_SECONDS)
                else:
                    await asyncio.wait({moving}, timeout=ROUND_SECONDS)
            moving.result()
        finally:
            await cancel_and_wait(moving)
            await self._streams.close()

    async def _tend(self) -> None:
        async with self._reading:
            view = self._store.view
            keys = [key for key, each in STANDBYS.all(view).items() if self._keeps_snapshots_of(each)]
            awaited = awaited_copies(view, self._node_id)
            own = (each for each in STANDBYS.all(view).values() if each.node_id == self._node_id)
            call = pool_calls.TendPool(
                is_wanted=is_standby_on(view) or bool(awaited),
                standby_keys=(*keys, *awaited),
                needed=tuple(source for standby in own for source in standby.sources),
            )
            try:
                found = await self._streams.request(self._node_id, call)
            except ShoalError as error:
                await self._streams.close()
                if isinstance(error, Unavailable):
                    raise
                found = pool_calls.PoolFound(pool=NodePool(error=error.message))
            self._on_report(self._node_id, found)
            await self._store.update_with_retries(lambda view: Planned(self._plan_record(view, found.pool), None))
            if self._missing_copies(found):
                await self._forget_missing_copies()

    def _missing_copies(self, found: pool_calls.PoolFound) -> list[Standby]:
        """Return the copies that this node should hold and doesn't, as after a restore of the swarm's state."""
        if found.pool is None or found.pool.error:
            return []
        held = (each for each in STANDBYS.all(self._store.view).values() if each.standby_id == self._node_id)
        return [each for each in held if copy_among(found.snapshots, each) is None]

    async def _forget_missing_copies(self) -> None:
        # a listing misses a copy if the next one replaces it just then
        found = pool_calls.PoolFound()
        with contextlib.suppress(ShoalError):
            found = await request_of_node(self._work, self._node_id, pool_calls.ReadPool())

        def plan(view: View) -> Planned[None]:
            lost = (
                replace(each, standby_id="", sources=(), behind_since_ns=0, movable=())
                for each in self._missing_copies(found)
            )
            return Planned([STANDBYS.put(view, each.key, each) for each in lost], None)

        await self._store.update_with_retries(plan)

    def _keeps_snapshots_of(self, standby: Standby) -> bool:
        return self._node_id in (standby.node_id, standby.standby_id, self._work.standby_targets.get(standby.key))

    def _plan_record(self, view: View, pool: NodePool | None) -> Sequence[Action]:
        stored = NODE_POOLS.get(view, self._node_id)
        if pool is None:
            return [NODE_POOLS.remove(view, self._node_id)] if stored is not None else []
        if pool.error and stored is not None:
            pool = replace(pool, stacks=stored.stacks)
        pool = replace(pool, move_errors=dict(self._move_errors))
        return [NODE_POOLS.put(view, self._node_id, pool)] if pool != stored else []

    async def _keep_moving(self) -> None:
        while True:
            await asyncio.sleep(RETRY_SECONDS)
            try:
                has_moved = await self._move_next()
            except Unavailable:
                continue
            if not has_moved:
                await asyncio.sleep(ROUND_SECONDS)

    async def _move_next(self) -> bool:
        """Return False if nothing is due."""
        if self._next_move() is None:
            return False
        async with self._restarting:
            # data that a new task has just put into the pool must not restart that task
            await self._tend()
            move = self._next_move()
            if move is None:
                return False
            try:
                await self._move(move)
            except (Unavailable, NotLeader):
                raise
            except ShoalError as error:
                _log.warning("data can't enter or leave a pool", sources=tuple(move.stacks), reason=error.message)
                self._move_errors |= dict.fromkeys(move.stacks, error.message)
                retry_at_seconds = self._work.clock.monotonic() + FAILED_MOVE_RETRY_SECONDS
                self._retry_at_seconds |= dict.fromkeys(move.stacks, retry_at_seconds)
            else:
                self._move_errors = {name: text for name, text in self._move_errors.items() if name not in move.stacks}
            await self._tend()
            await self._until(lambda view: _starting(view, move.services), STARTING_SECONDS)
        return True

    def _next_move(self) -> MoveWithinNode | None:
        view, now_seconds = self._store.view, self._work.clock.monotonic()
        if NODE_POOLS.get(view, self._node_id) is None or pool_of(view, self._node_id).error:
            return None
        for move in due_moves(view, self._node_id):
            is_due = all(self._retry_at_seconds.get(source, 0.0) <= now_seconds for source in move.stacks)
            if is_due and not reason_to_stay(view, tuple(move.stacks), self._node_id):
                return move
        return None

    async def _move(self, move: MoveWithinNode) -> None:
        sources = tuple(move.stacks)

        def plan_stop(view: View) -> Planned[None]:
            if reason := reason_to_stay(view, sources, self._node_id):
                raise Unavailable(reason)
            tasks = tasks_with(view, sources, self._node_id)
            return Planned(plan_replacements(view, tasks, self._work.ids.new, self._store.clock.now_ns()), None)

        async with stream_to(self._work, self._node_id) as end:
            await end.request(pool_calls.MoveWithinNode(stacks=move.stacks, is_leaving=move.is_leaving))
            if reason := await self._until(lambda view: reason_to_stay(view, sources, self._node_id), MAX_WAIT_SECONDS):
                raise Conflict(f"after {MAX_WAIT_SECONDS:.0f} s, {reason}")
            await end.send(pool_calls.FinishWithinNode())
            while isinstance(frame := await end.receive(), calls.StopWanted):
                await self._store.update_with_retries(plan_stop)
            expect(frame, Done)

    async def _until(self, reason: Callable[[View], str], timeout_seconds: float) -> str:
        """Wait until there is no reason to; return the one that is left after the timeout."""
        follower = self._store.follow("task", "service", "record")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                while reason(self._store.view):
                    await follower.wait()
        return reason(self._store.view)


def _starting(view: View, names: Sequence[str]) -> str:
    """Name a service whose task doesn't run again yet."""
    for service in filter(None, map(view.service_named, names)):
        if any(task.is_wanted and task.status.state < TaskState.RUNNING for task in view.tasks_of_service(service.id)):
            return service.spec.name
    return ""
