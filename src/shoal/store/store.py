"""The store: the replicated state that all parts of Shoal read and change.

It is the state machine of a consensus engine. Writes are proposed as log entries and take effect when they are applied;
reads see the applied state. It runs on the event loop's thread and holds immutable objects, so a function that doesn't
await sees a consistent state.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Generic, TypeVar, overload

import msgspec

from shoal.errors import Conflict, NotLeader, OutOfSequence, ShoalError, Unavailable
from shoal.lib.clock import Clock
from shoal.lib.locks import SharedLock
from shoal.lib.threads import PLANNING_THREADS
from shoal.model.actions import FEATURE_LEVEL, HIGHEST_LEVEL, LOG_FORMAT, Action, LogEntry
from shoal.model.base import Struct, replace
from shoal.model.events import Event, Successes
from shoal.model.objects import Service, StoreObject, revision_id
from shoal.model.tokens import AuditEntry, token_name_of
from shoal.store import entry_parts
from shoal.store.apply import apply_entry
from shoal.store.audit import AuditTrail
from shoal.store.authors import current_author
from shoal.store.consensus import Consensus
from shoal.store.events import EventRing, events_of
from shoal.store.feed import Feed, Follower, Selector
from shoal.store.history import History
from shoal.store.swarm_clock import SwarmClock
from shoal.store.tables import Tables
from shoal.store.view import View
from shoal.store.write_locks import is_relied_on, only_removes_services, relies_on_others

MAX_ENTRY_BYTES = 1 << 20
MAX_ACTIONS_PER_ENTRY = 1000
SNAPSHOT_CHUNK_OBJECTS = 200
MAX_ATTEMPTS = 20

T = TypeVar("T")
Plan = Callable[[View], Sequence[Action]]


@dataclass(frozen=True)
class Planned(Generic[T]):
    """The actions of a plan, and what its caller wants to know once they are applied."""

    actions: Sequence[Action]
    value: T


class _SnapshotHead(Struct):
    format: int
    events: tuple[Event, ...]
    history: tuple[Event, ...] = ()
    audit: tuple[AuditEntry, ...] = ()
    successes: tuple[Successes, ...] = ()
    history_complete_since_ns: int = 0


class Store:
    """Tables, transactions and the change feed on top of a consensus engine.

    Args:
        clock: of the machine. Entries are stamped with the swarm's time, which is derived from it.
    """

    def __init__(self, clock: Clock) -> None:
        self.clock = SwarmClock(clock)
        self._encoder = msgspec.msgpack.Encoder()
        self._entry_decoder = msgspec.msgpack.Decoder(LogEntry)
        self._objects_decoder = msgspec.msgpack.Decoder(tuple[StoreObject, ...])
        self._head_decoder = msgspec.msgpack.Decoder(_SnapshotHead)
        self._feed = Feed()
        self._write_lock = SharedLock()
        self._writing_parts = asyncio.Lock()
        # Writes whose turn ended without their result may still be applied. They are numbered: the last one, the last
        # one that was alone, and the last one whose result is in the view for certain.
        self._last_unknown = self._last_unknown_alone = self._last_settled = 0
        self._applied_count = 0
        self._consensus: Consensus | None = None
        self.history = History()
        self.audit = AuditTrail()
        self._load(Tables(), EventRing())

    def _load(self, tables: Tables, events: EventRing) -> None:
        self._tables = tables
        self._events = events
        self.view = View(tables, events)

    def attach(self, consensus: Consensus) -> None:
        """Set the consensus engine; called once at startup."""
        self._consensus = consensus

    @property
    def consensus(self) -> Consensus:
        """The consensus engine. Raises Unavailable before `attach`."""
        if self._consensus is None:
            raise Unavailable("the store has no consensus engine yet")
        return self._consensus

    # -- writing

    @overload
    async def update(self, plan: Callable[[View], Planned[T]], actor: str = "") -> T: ...

    @overload
    async def update(self, plan: Plan, actor: str = "") -> int: ...

    async def update(self, plan: Callable[[View], Planned[T] | Sequence[Action]], actor: str = "") -> T | int:
        """Propose the actions that `plan` returns for the current view as one change, applied completely or not at all.

        `plan` may run several times, so it must not have side effects. It sees the state before earlier proposals are
        applied: another change can come first, which is why actions carry preconditions (such as an expected version)
        that are checked when the entry is applied. Checks that span objects hold, too (`write_locks.py`).

        Args:
            plan: a plain function from a view to actions; without actions nothing is proposed.
            actor: the client's name, for events.

        Returns:
            The value of the plan that was written, if it is `Planned`. Otherwise the raft index of the entry, or the
            last applied one if nothing was proposed.

        Raises:
            ShoalError: raised by `plan`, by a failed precondition when the entry was applied, or by the consensus
                engine.
        """
        planned = await self._plan_or_reject(plan)
        actions = planned.actions if isinstance(planned, Planned) else planned
        alone = is_relied_on(actions)
        if not alone and not relies_on_others(actions):
            return await self._write_planned(planned, actor)
        planned_at = self._applied_count
        async with self._locked(alone=alone, group="removals" if alone and only_removes_services(actions) else ""):
            if self._applied_count != planned_at:
                planned = await self._plan_or_reject(plan)
            return await self._write_planned(planned, actor)

    async def update_with_retries(self, plan: Callable[[View], Planned[T]], actor: str = "") -> T:
        """Like `update`, but plan again if a leader loop has changed the same object in the meantime."""
        for _ in range(MAX_ATTEMPTS - 1):
            with suppress(OutOfSequence):
                return await self.update(plan, actor)
        return await self.update(plan, actor)

    async def update_many(self, plan: Callable[[View], Planned[T]], actor: str = "") -> T:
        """Like `update_with_retries`, for a plan that writes many services. It has the store to itself."""

        async def attempt() -> T:
            async with self._locked(alone=True):
                planned = await self.try_out(plan, actor)
                if planned.actions:
                    await self._propose_whole(planned.actions, actor)
                return planned.value

        for _ in range(MAX_ATTEMPTS - 1):
            with suppress(OutOfSequence):
                return await attempt()
        return await attempt()

    async def try_out(self, plan: Callable[[View], Planned[T]], actor: str = "") -> Planned[T]:
        """Return what `update_many` would write. Raises what its plan would, or the check of the actor's rights."""

        def checked_plan(view: View) -> Planned[T]:
            planned = plan(view)
            self._check_token(view, planned.actions, actor)
            return planned

        return await PLANNING_THREADS.run(checked_plan, self.view.copy())

    async def _propose_whole(self, actions: Sequence[Action], actor: str) -> int:
        data = self.encode(actions, actor)
        if len(data) <= MAX_ENTRY_BYTES:
            if entry_parts.plan_removal_of_parts(self.view) and not self._writing_parts.locked():
                async with self._writing_parts:
                    await self._remove_parts()
            return await self._propose(data)
        encoded_actions = entry_parts.encode_within_limits(actions, MAX_ENTRY_BYTES)
        async with self._writing_parts:
            await self._remove_parts()
            for part in entry_parts.plan_parts(encoded_actions):
                await self._propose(self.encode([part]))
            digest = entry_parts.digest_of(encoded_actions)
            last = replace(self._new_entry((), actor), parts_digest=digest, feature_level=HIGHEST_LEVEL)
            return await self._propose(self._encoder.encode(last))

    async def _remove_parts(self) -> None:
        """Remove those of a change that has failed, or whose leader has died."""
        if removals := entry_parts.plan_removal_of_parts(self.view):
            await self._propose(self.encode(removals))

    async def _write_planned(self, planned: Planned[T] | Sequence[Action], actor: str) -> T | int:
        if not isinstance(planned, Planned):
            return await self._write(planned, actor)
        await self._write(planned.actions, actor)
        return planned.value

    async def _plan_or_reject(self, plan: Callable[[View], T]) -> T:
        try:
            return plan(self.view)
        except ShoalError:
            # The view may be outdated: a leader that was deposed without noticing would reject a valid request. Catch
            # up and plan again, so that only a rejection based on current state counts.
            await self.barrier()
            return plan(self.view)

    async def _write(self, actions: Sequence[Action], actor: str) -> int:
        if not actions:
            return self.consensus.applied_index
        self._check_token(self.view, actions, actor)
        return await self._propose_whole(actions, actor)

    def _check_token(self, view: View, actions: Sequence[Action], actor: str) -> None:
        if name := token_name_of(actor):
            from shoal.core.tokens.admission import check_write

            check_write(view, name, actions, self.clock.wall_ns())

    @asynccontextmanager
    async def _locked(self, *, alone: bool, group: str = "") -> AsyncIterator[None]:
        """Wait until all writes that could make the checks of this one untrue have been applied."""
        async with self._write_lock.take(alone=alone and not group, group=group):
            last = self._last_unknown
            if (last if alone else self._last_unknown_alone) > self._last_settled:
                # entries apply in order: after this empty one, no earlier one is on its way
                await self._propose(self.encode(()))
                self._last_settled = max(self._last_settled, last)
            try:
                yield
            except (asyncio.CancelledError, NotLeader, Unavailable):
                self._last_unknown += 1
                if alone:
                    self._last_unknown_alone = self._last_unknown
                raise

    async def batch(self, plan: Plan) -> None:
        """Like `update`, for control loops: a change that is too large for one entry is split into several entries.

        Other writes can come between these, so the actions must only go forward or have preconditions.
        """
        actions = plan(self.view)
        if not relies_on_others(actions):
            await self._write_in_pieces(actions)
            return
        planned_at = self._applied_count
        async with self._locked(alone=False):
            await self._write_in_pieces(actions if self._applied_count == planned_at else plan(self.view))

    async def _write_in_pieces(self, planned: Sequence[Action]) -> None:
        pending = [tuple(planned)]
        while pending:
            actions = pending.pop(0)
            if not actions:
                continue
            data = self.encode(actions, "") if len(actions) <= MAX_ACTIONS_PER_ENTRY else None
            if data is None or (len(actions) > 1 and len(data) > MAX_ENTRY_BYTES):
                middle = len(actions) // 2
                pending[:0] = [actions[:middle], actions[middle:]]
            else:
                await self._propose(data)

    def encode(self, actions: Sequence[Action], actor: str = "") -> bytes:
        """Return the data of an entry with these actions, to be carried by a raft membership change."""
        data = self._encoder.encode(self._new_entry(actions, actor))
        # Only decoding checks types. An entry that fails there would stop every manager, also after a restart.
        self._entry_decoder.decode(data)
        return data

    def _new_entry(self, actions: Sequence[Action], actor: str) -> LogEntry:
        return LogEntry(
            actions=tuple(actions),
            at_ns=self.clock.now_ns(),
            actor=actor,
            feature_level=FEATURE_LEVEL,
            author=current_author(),
        )

    async def _propose(self, data: bytes) -> int:
        result = await self.consensus.propose(data)
        if isinstance(result, ShoalError):
            raise result
        assert isinstance(result, int), "applying an entry returns its index or an error"
        return result

    # -- reading

    async def barrier(self) -> int:
        """Wait until everything acknowledged before this call is visible here (ReadIndex)."""
        return await self.consensus.read_barrier()

    def follow(self, *kinds: str, only: Selector | None = None) -> Follower:
        """Follow changes from now on: those of `kinds` or (without any) all, and of these `only` some."""
        return self._feed.follow(*kinds, only=only)

    # -- the state machine of the consensus engine

    def apply(self, index: int, data: bytes) -> object:
        """Apply a committed entry; return its index, or the error of a failed precondition."""
        entry = self._entry_decoder.decode(data)
        if entry.format > LOG_FORMAT:
            raise RuntimeError(f"log entry {index} has format {entry.format}, this version knows {LOG_FORMAT}")
        self.clock.see(entry.at_ns)
        self._applied_count += 1
        if entry.parts_digest:
            try:
                entry = entry_parts.with_actions_of_parts(self.view, entry)
            except Conflict as error:
                return error
        applied = apply_entry(self._tables, entry, index)
        if applied.error is not None:
            return applied.error
        self._events.append(events_of(applied.changes, entry.at_ns, index, entry.actor, self.view.service))
        self.history.note(applied.changes, entry.at_ns, index, entry.actor, self.view, entry.author)
        if entry.actor:
            self.audit.note(applied.changes, entry.at_ns, entry.actor, self.view, entry.author)
        self._feed.publish(applied.changes)
        return index

    def snapshot(self) -> Iterator[bytes]:
        """Yield the current state in chunks of a few hundred objects. Later changes do not affect them."""
        objects = tuple(self._tables.everything())
        head = _SnapshotHead(
            format=LOG_FORMAT,
            events=self._events.all(),
            history=self.history.all(),
            audit=self.audit.all(),
            successes=self.history.successes(),
            history_complete_since_ns=self.history.complete_since_ns,
        )
        return self._snapshot_chunks(head, objects)

    def _snapshot_chunks(self, head: _SnapshotHead, objects: tuple[StoreObject, ...]) -> Iterator[bytes]:
        yield self._encoder.encode(head)
        for start in range(0, len(objects), SNAPSHOT_CHUNK_OBJECTS):
            yield self._encoder.encode(objects[start : start + SNAPSHOT_CHUNK_OBJECTS])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot; every follower of the feed gets a gap."""
        iterator = iter(chunks)
        head = self._head_decoder.decode(next(iterator))
        if head.format > LOG_FORMAT:
            raise RuntimeError(f"the snapshot has format {head.format}, this version knows {LOG_FORMAT}")
        tables = Tables()
        for chunk in iterator:
            for value in self._objects_decoder.decode(chunk):
                tables.of_type(type(value)).put(value)
                self.clock.see(value.meta.updated_at_ns)
        for service in tuple(tables.services.rows.values()):
            tables.services.put(_share_spec(tables, service))
        self.history = History(head.history, head.successes, head.history_complete_since_ns)
        self.audit = AuditTrail(head.audit)
        self._load(tables, EventRing(head.events))
        self._feed.invalidate()


def _share_spec(tables: Tables, service: Service) -> Service:
    """Make a decoded service share the spec object of its revision, as it did before encoding, to save memory."""
    revision = tables.revisions.rows.get(revision_id(service.id, service.spec_version))
    return service if revision is None else replace(service, spec=revision.spec)
