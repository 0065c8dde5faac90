"""Passes the leader's requests about data on to the part of the node that serves them."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.pieces import Receive
from shoal.agent.volumes.project_files import apply_files
from shoal.engine.engine import RuncEngine
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.threads import in_own_thread
from shoal.model.base import Done
from shoal.model.migrate import TakeoverCall
from shoal.model.volumes.calls import (
    ApplyFiles,
    CompareMounts,
    DataCall,
    GrantLeases,
    LookAtData,
    MountsCompared,
    OfferLeases,
)
from shoal.model.volumes.pool_calls import PoolCall, PromiseAge, ReadPromise
from shoal.model.volumes.stack_copies import StackCopyCall
from shoal.model.volumes.standby import LeaseTerms
from shoal.rpc.relay import NodeEnd

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from shoal.agent.standby.lease import AskForPromise
    from shoal.agent.standby.node_standby import NodeStandby
    from shoal.agent.volumes.moves import NodeMoves

SWEEP_PERIOD_SECONDS = 600.0


class DataRequests:
    """Args:
    private: a directory in memory that only root can read.
    ask_for_promise: calls the manager at an address.
    last_promise: answers for this node's manager, if it has one. Raises Unavailable.
    """

    def __init__(
        self,
        engine: RuncEngine,
        parts: NodeParts,
        private: Path,
        ask_for_promise: AskForPromise,
        last_promise: Callable[[str], PromiseAge],
    ) -> None:
        self._engine = engine
        self._parts = parts
        self._private = private
        self._ask_for_promise = ask_for_promise
        self._last_promise = last_promise
        self._known_moves: NodeMoves | None = None
        self._known_standby: NodeStandby | None = None
        self._has_standby = asyncio.Event()
        if engine.volumes.pool.exists:
            # before any task is resumed, since that may need the pool's lease
            self._standby()

    async def handle(self, end: NodeEnd, receive: Receive, call: DataCall) -> None:
        """Answer a request. Raises ShoalError."""
        if isinstance(call, OfferLeases | GrantLeases):
            await handle_leases(self._parts, end, receive, lambda *lease: self._standby().grant(*lease))
            return
        if isinstance(call, ReadPromise):
            await end.send(self._last_promise(call.node_id))
            return
        if isinstance(call, PoolCall):
            await self._standby().handle(end, receive, call)
            return
        if isinstance(call, LookAtData):
            await end.send(await self._parts.stamps.sight(call))
            return
        if isinstance(call, CompareMounts):
            await end.send(await in_own_thread(self._compare, call))
            return
        if isinstance(call, ApplyFiles):
            await apply_files(self._parts, call)
            await end.send(Done())
            return
        if isinstance(call, TakeoverCall):
            from shoal.agent.migrate import handle

            await end.send(await handle(self._engine, self._parts, call))
            return
        if isinstance(call, StackCopyCall):
            from shoal.agent.backups.stack_copies import NodeStackCopies

            await NodeStackCopies(self._engine, self._parts, self._moves.places, end, receive).handle(call)
            return
        from shoal.agent.backups.archives import ArchiveCall, NodeArchives
        from shoal.agent.backups.saving import BackupCall, NodeBackups

        if isinstance(call, BackupCall):
            await NodeBackups(self._engine, self._parts, self._moves.places, self._private).handle(end, call)
        elif isinstance(call, ArchiveCall):
            await NodeArchives(self._engine, self._parts, self._moves.places, end, receive).handle(call)
        else:
            await self._moves.handle(end, receive, call)

    def _compare(self, call: CompareMounts) -> MountsCompared:
        try:
            answers = [self._engine.filled_mount(each.source, each.name).answer(each) for each in call.mounts]
        except OSError as error:
            raise ShoalError(f"cannot read {error.filename}: {error.strerror}") from None
        return MountsCompared(mounts=tuple(filter(None, answers)))

    async def sweep(self) -> None:
        """Remove the copies that are no longer needed, forever."""
        while True:
            if self._engine.volumes.copies_root.exists():
                from shoal.agent.backups.scratch_containers import remove_abandoned_trials

                await remove_abandoned_trials(self._engine, self._moves.places)
                await self._moves.places.sweep()
            await asyncio.sleep(SWEEP_PERIOD_SECONDS)

    async def keep_pool_lease(self) -> None:
        await self._has_standby.wait()
        await self._standby().run()

    def _standby(self) -> NodeStandby:
        if self._known_standby is None:
            from shoal.agent.standby.node_standby import NodeStandby

            staged = self._moves.places
            self._known_standby = NodeStandby(self._engine, self._parts, staged, self._private, self._ask_for_promise)
            self._parts.pool = self._known_standby
            self._has_standby.set()
        return self._known_standby

    @property
    def _moves(self) -> NodeMoves:
        if self._known_moves is None:
            from shoal.agent.volumes.moves import NodeMoves

            self._known_moves = NodeMoves(self._engine, self._parts)
        return self._known_moves


async def handle_leases(
    parts: NodeParts, end: NodeEnd, receive: Receive, grant_to_pool: Callable[[LeaseTerms, float], Awaitable[None]]
) -> None:
    """Answer `OfferLeases`, and take the leases that follow."""
    requested_at_seconds = parts.clock.boot_seconds()
    await end.send(Done())
    granted = await receive()
    if not isinstance(granted, GrantLeases):
        raise InvalidArgument("an offer of leases must be followed by the leases")
    await parts.gates.grant(granted.durations_ns, requested_at_seconds)
    if granted.pool is not None:
        await grant_to_pool(granted.pool, requested_at_seconds)
    await end.send(Done())
