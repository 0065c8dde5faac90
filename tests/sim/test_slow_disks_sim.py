"""Elections end on slow disks, and stay quick on healthy ones. All times are virtual."""

import asyncio
import random

import pytest

from shoal.errors import NotLeader, Unavailable
from tests.seeds import further_seeds
from tests.sim.raft.slow_disks import SlowGroup, simulate
from tests.unit.manager.test_background_work import pass_seconds

SEEDS = [*range(2), *further_seeds(2, 40, new_count=1)]
SLOW_MEMBERS = [(3, "2"), (3, "12"), (3, "23"), (3, "123"), (5, "345"), (5, "12345")]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("size", "slow"), SLOW_MEMBERS)
def test_an_election_ends_and_its_winner_stays(tmp_path, seed: int, size: int, slow: str) -> None:
    async def story(group: SlowGroup) -> None:
        chance = random.Random(f"{seed} {slow}")
        flush_seconds = chance.choice([(5, 5), (5, 5), (2, 2), (1, 5)])
        group.flush_seconds = dict.fromkeys(map(int, slow), flush_seconds)
        group.network.spawn(group.keep_writing())
        await pass_seconds(chance.choice([0, 7]))
        assert group.drivers[1].is_leader
        group.network.cut.add(1)
        await pass_seconds(2.5)
        if seed % 2:
            group.network.cut.clear()
        await pass_seconds(20)
        leader = await group.elected(group.drivers.keys() - group.network.cut, 40)
        term, count = leader.term, len(group.acknowledged)
        for _ in range(20):
            # the floating address is renewed like this
            await asyncio.wait_for(leader.read_barrier(), 1)
            await pass_seconds(1)
        assert (leader.is_leader, leader.term) == (True, term)
        assert len(group.acknowledged) > count

    simulate(tmp_path, seed, size, story)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_healthy_majority_does_not_wait_for_a_slow_member(tmp_path, seed: int) -> None:
    async def story(group: SlowGroup) -> None:
        group.flush_seconds = {2: (5, 5)}
        await group.drivers[1].propose(b"row")
        await pass_seconds(6)
        group.network.cut.add(1)
        # a split vote costs another timeout, but nobody waits for a flush
        await group.elected((3, 4, 5), 4.5)

    simulate(tmp_path, seed, 5, story)


def test_a_leader_with_a_stalled_disk_is_replaced_knows_it_and_counts_as_missing(tmp_path) -> None:
    async def story(group: SlowGroup) -> None:
        group.flush_seconds, stalled = {1: (35, 35)}, group.drivers[1]
        with pytest.raises(NotLeader):
            await asyncio.wait_for(stalled.propose(b"row"), 5)
        leader = await group.elected((2, 3), 1)
        assert (stalled.is_leader, stalled.leader_id) == (False, leader.raft_id)
        await pass_seconds(25)
        assert not leader.is_reachable(1)
        assert not stalled.has_quorum()

    simulate(tmp_path, 0, 3, story)


def test_an_only_manager_refuses_changes_while_its_disk_is_stalled(tmp_path) -> None:
    async def story(group: SlowGroup) -> None:
        group.flush_seconds = {1: (25, 25)}
        for _ in range(2):
            with pytest.raises(Unavailable, match="stalled"):
                await group.drivers[1].propose(b"row")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(group.drivers[1].read_barrier(), 1)

    simulate(tmp_path, 0, 1, story)
