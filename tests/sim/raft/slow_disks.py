"""Real run loops in virtual time, on disks whose flushes take seconds."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

from shoal.errors import ShoalError
from shoal.raft.driver import DriverSettings, RaftDriver
from tests.doubles.raft_group import Group, Journal
from tests.sim.virtual_loop import Process, VirtualLoop
from tests.unit.manager.test_background_work import pass_seconds

POLL_SECONDS = 0.05


class SlowGroup(Group):
    """Each member is a process with its own disk, and has the ticks of production."""

    def __init__(self, folder: Path, seed: int) -> None:
        super().__init__(folder, seed)
        self.network.delay_seconds = 0.002
        self.flush_seconds: dict[int, tuple[float, float]] = {}
        self.acknowledged: list[bytes] = []

    async def start(self, raft_id: int, founds: bool = False) -> RaftDriver:
        chance = self.network.random
        process = Process(str(raft_id), lambda: chance.uniform(*self.flush_seconds.get(raft_id, (0.001, 0.005))))
        self.journals[raft_id] = Journal()
        settings = DriverSettings(raft_id, "c", self.folder(raft_id), chance.randrange, founds)
        starting = RaftDriver.start(settings, self.journals[raft_id], self.network.transport(raft_id))
        self.drivers[raft_id] = await asyncio.create_task(starting, context=process.context)
        self.drivers[raft_id]._loop.database._connection.execute("PRAGMA synchronous=OFF")
        return self.drivers[raft_id]

    async def elected(self, among: Collection[int], seconds: float) -> RaftDriver:
        """Return the member that leads within so many seconds."""
        for _ in range(round(seconds / POLL_SECONDS)):
            await pass_seconds(POLL_SECONDS)
            for raft_id in among:
                if self.drivers[raft_id].is_leader:
                    return self.drivers[raft_id]
        raise AssertionError(f"no leader after {seconds} s, in terms {[each.term for each in self.drivers.values()]}")

    async def keep_writing(self) -> None:
        async def write(driver: RaftDriver, data: bytes) -> None:
            with contextlib.suppress(ShoalError):
                await driver.propose(data)
                self.acknowledged.append(data)

        while True:
            for driver in self.drivers.values():
                if driver.is_leader:
                    self.network.spawn(write(driver, self.network.random.randbytes(8)))
            await pass_seconds(self.network.random.uniform(0, 4))


def simulate(folder: Path, seed: int, size: int, story: Callable[[SlowGroup], Awaitable[None]]) -> None:
    """Run a story in a group that member 1 leads. Then repair everything: no acknowledged entry may be lost."""

    async def main() -> None:
        async with SlowGroup(folder, seed) as group:
            await group.found(size)
            await pass_seconds(1)
            try:
                await story(group)
            finally:
                group.flush_seconds.clear()
            group.network.cut.clear()
            await pass_seconds(8)
            assert set(await group.until_alike()) >= set(group.acknowledged)
            assert not any(each.failure.done() for each in group.drivers.values())

    with contextlib.closing(VirtualLoop()) as loop:
        loop.run_until_complete(main())
