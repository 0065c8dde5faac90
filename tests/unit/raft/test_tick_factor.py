from __future__ import annotations

import asyncio

import pytest

from tests.doubles.raft_group import Group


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
