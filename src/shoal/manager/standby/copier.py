"""Keeps one standby copy up to date, round by round."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

import structlog

from shoal.core.data.copies.damage import sources_with_accepted_damage
from shoal.core.data.standby.copies import ROUND_SECONDS, reason_to_keep_copy, sources_to_copy
from shoal.core.data.standby.last_copies import awaited_copies
from shoal.core.data.standby.pooling import left_behind, pooled_of_stack
from shoal.errors import Conflict, NotLeader, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.manager.volumes.nodes import KeptStreams, relay_pieces
from shoal.manager.volumes.work import DataWork
from shoal.model.base import Done, replace
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import STANDBYS, PoolSnapshot, Standby
from shoal.rpc.relay import expect
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

MIN_PAUSE_SECONDS = 1.0
MAX_RETRY_SECONDS = 15.0


class Copier:
    """`sending_all` is shared by all copies: the leader relays one whole copy at a time, which leaves room for Raft."""

    def __init__(self, work: DataWork, key: str, target_id: str, sending_all: asyncio.Lock) -> None:
        self._work = work
        self._store = work.store
        self._key = key
        self._target_id = target_id
        self._sending_all = sending_all
        self._streams = KeptStreams(work)
        # what the target has; None until it has said so
        self._base_id: str | None = None
        self._is_with_target = False

    async def run(self) -> None:
        """Run until cancelled, or until the copy has no record. Raises NotLeader."""
        backoff = Backoff(MIN_PAUSE_SECONDS, MAX_RETRY_SECONDS)
        try:
            while (standby := STANDBYS.get(self._store.view, self._key)) is not None:
                began_at_seconds = self._work.clock.monotonic()
                try:
                    await self._round(standby)
                except NotLeader:
                    raise
                except ShoalError as error:
                    await self._streams.close()
                    await self._note_failure(error)
                    await asyncio.sleep(backoff.next_delay_seconds())
                else:
                    backoff.reset()
                    spent_seconds = self._work.clock.monotonic() - began_at_seconds
                    await asyncio.sleep(max(ROUND_SECONDS - spent_seconds, MIN_PAUSE_SECONDS))
        finally:
            await self._streams.close()

    async def _round(self, standby: Standby) -> None:
        self._is_with_target = False
        await self._streams.open_together((standby.node_id, self._target_id))
        if self._base_id is None:
            found = await self._streams.request(self._target_id, pool_calls.ReadPool())
            copy = copy_among(found.snapshots, standby)
            self._base_id = copy.id if copy is not None else ""
        async with self._sending_all if not self._base_id else contextlib.nullcontext():
            sources = self._checked_sources(standby)
            snapshot = await self._send(standby, sources, self._base_id)
        # a host that was put back in time may only have been found out meanwhile
        self._checked_sources(standby)
        await self._streams.request(self._target_id, pool_calls.KeepStandbyCopy(snapshot=snapshot))
        self._base_id = snapshot.id
        self._work.standby_times_ns[self._key] = snapshot.at_ns
        await self._change_record(
            lambda stored: replace(stored, standby_id=self._target_id, sources=sources, error="", refused_by="")
        )

    def _checked_sources(self, standby: Standby) -> tuple[str, ...]:
        sources = sources_to_copy(self._store.view, standby)
        if reason := reason_to_keep_copy(self._store.view, standby, (*sources, *standby.sources)):
            raise Conflict(reason)
        if self._key in awaited_copies(self._store.view, self._target_id):
            raise Conflict("its standby node has yet to keep the last copy as replaced data: see shoal node ls")
        if not sources:
            raise Conflict(f"its data is not in the pool of node {standby.hostname}")
        return sources

    async def _send(self, standby: Standby, sources: tuple[str, ...], base_id: str) -> PoolSnapshot:
        """Return the snapshot that the target has afterwards."""
        origin, target = await self._streams.to(standby.node_id), await self._streams.to(self._target_id)
        view = self._store.view
        taken = await origin.request(
            pool_calls.SendSnapshot(
                stack=standby.stack,
                at_ns=self._store.clock.now_ns(),
                base_id=base_id,
                required=sources,
                unchecked=sources_with_accepted_damage(view, sources, standby.node_id),
                left_behind=left_behind(view, standby.node_id, pooled_of_stack(view, standby.node_id, standby.stack)),
            )
        )
        # The origin doesn't choose the place of its copy, so it can't touch the copies of others.
        snapshot = replace(taken.snapshot, origin_id=standby.node_id, stack=standby.stack, deployment=0)
        if snapshot.id != base_id:
            self._is_with_target = True
            await target.request(pool_calls.ReceiveSnapshot(snapshot=snapshot, full_size_bytes=taken.full_size_bytes))
            await relay_pieces(origin, target, lambda _size_bytes: None)
            self._is_with_target = False
            expect(await origin.receive(), Done)
            self._is_with_target = True
            expect(await target.receive(), Done)
            self._is_with_target = False
        return snapshot

    async def _note_failure(self, error: ShoalError) -> None:
        is_refusal = self._is_with_target and not isinstance(error, Unavailable)
        # a stream that doesn't fit the target's copy would fail for ever
        self._base_id = "" if is_refusal and not isinstance(error, Conflict) else None
        if not isinstance(error, Unavailable):
            _log.warning("a round of a standby copy has failed", copy=self._key, reason=error.message)
        with contextlib.suppress(Unavailable):
            await self._change_record(
                lambda stored: replace(
                    stored, error=error.message, refused_by=self._target_id if is_refusal else stored.refused_by
                )
            )

    async def _change_record(self, change: Callable[[Standby], Standby]) -> None:
        def plan(view: View) -> Planned[None]:
            stored = STANDBYS.get(view, self._key)
            is_news = stored is not None and change(stored) != stored
            return Planned([STANDBYS.put(view, self._key, change(stored))] if stored and is_news else [], None)

        await self._store.update_with_retries(plan)


def copy_among(snapshots: tuple[PoolSnapshot, ...], standby: Standby) -> PoolSnapshot | None:
    """Return the newest of a node's snapshots that is this copy."""
    copies = [each for each in snapshots if (each.origin_id, each.stack) == (standby.node_id, standby.stack)]
    return max(copies, key=lambda copy: copy.at_ns, default=None)
