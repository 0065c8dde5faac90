from __future__ import annotations

import asyncio

import pytest

from shoal.raft import run_loop
from tests.doubles.raft_group import Group


def test_on_lossy_links_a_dead_leader_is_replaced_but_silence_deposes_none(tmp_path, monkeypatch):
    monkeypatch.setattr(run_loop, "LOSSY_TICK_FACTOR", 1_000_000)

    async def check():
        async with Group(tmp_path, 0) as group:
            index = await (await group.found(3)).propose(b"last")
            for driver in group.drivers.values():
                assert await driver.read_barrier() >= index
                driver.set_loss_check(lambda: True)
                for _ in range(50):
                    driver._loop._note_tick()
                assert driver.leader_id == 1
            for driver in group.drivers.values():
                await driver.read_barrier()
            await group.kill(1)
            assert (await group.leader()).raft_id != 1

    asyncio.run(check())


@pytest.mark.parametrize("seed", range(5))
def test_patient_members_replace_a_crashed_leader_by_the_one_with_the_lowest_id(tmp_path, seed):
    async def check():
        async with Group(tmp_path, seed) as group:
            leader = await group.found(3)
            index = await leader.propose(b"last")
            for raft_id in (2, 3):
                assert await group.drivers[raft_id].read_barrier() >= index
                # more than the test waits for
                group.drivers[raft_id].set_tick_factor(10_000)
            await group.kill(1)
            for driver in group.drivers.values():
                driver.report_exit(1)
            assert await group.leader() is group.drivers[2]

    asyncio.run(check())
