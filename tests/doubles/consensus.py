"""A consensus engine with a single member and no disk, for tests of the layers above it."""

from __future__ import annotations

import asyncio

from shoal.lib.clock import Clock, ManualClock
from shoal.raft.interfaces import StateMachine
from shoal.store.store import Store


class MemoryConsensus:
    """Commits immediately, in order, and keeps nothing after it is gone."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self.applied_index = 0
        self.is_leader = True
        self.leader_id = 1
        self.entries: list[bytes] = []

    async def propose(self, data: bytes) -> object:
        self.applied_index += 1
        self.entries.append(data)
        result = self._machine.apply(self.applied_index, data)
        await asyncio.sleep(0)
        return result

    async def read_barrier(self) -> int:
        return self.applied_index


class SlowConsensus(MemoryConsensus):
    """Applies entries a few turns of the event loop after they were proposed, even if nobody waits any more.

    `refusals` are raised instead of the next proposals, one each.
    """

    TURNS = 5

    def __init__(self, machine: StateMachine, applied_index: int = 0) -> None:
        super().__init__(machine)
        self.applied_index = applied_index
        self.refusals: list[Exception] = []
        self._committing: set[asyncio.Task[object]] = set()

    async def propose(self, data: bytes) -> object:
        if self.refusals:
            raise self.refusals.pop(0)
        task = asyncio.create_task(self._commit(data))
        self._committing.add(task)
        task.add_done_callback(self._committing.discard)
        return await asyncio.shield(task)

    async def _commit(self, data: bytes) -> object:
        for _ in range(self.TURNS):
            await asyncio.sleep(0)
        return await super().propose(data)


def slow_down(store: Store) -> SlowConsensus:
    consensus = SlowConsensus(store, store.consensus.applied_index)
    store.attach(consensus)
    return consensus


def make_store(clock: Clock | None = None) -> Store:
    store = Store(clock or ManualClock())
    store.attach(MemoryConsensus(store))
    return store
