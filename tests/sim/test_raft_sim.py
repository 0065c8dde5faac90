"""Raft under random faults, and mutations of the core, which the same simulation must detect.

Faults: loss, delay, duplication, reordering, partitions (also in one direction), stalls, slow disks, crashes that lose
    or
tear unsynced writes. Meanwhile the membership changes, leadership is transferred, snapshots are taken and logs
compacted.
A seed always gives the same history; errors contain the command that reproduces them.
"""

from __future__ import annotations

import os
from collections import Counter

import pytest

from tests.seeds import NEW_SEED
from tests.sim.raft.calm import run
from tests.sim.raft.mutations import MUTATIONS
from tests.sim.raft.seeds import first_seed_to_catch, run_many, run_seed

LONG_SEEDS = 20_000
LONG_BLOCKS = 20
# These need many seeds, because only rare situations reveal them.
RARE = {"removed_member_keeps_what_it_knows"}


@pytest.mark.parametrize("block", range(10))
def test_seeds(block: int) -> None:
    for seed in range(block * 10, block * 10 + 10):
        run_seed(seed)


def test_histories_are_eventful() -> None:
    """Check that the seeds of CI cause enough events: without them, the simulation would prove nothing."""
    seen: Counter[str] = Counter()
    for seed in range(40):
        world = run(seed)
        referee = world.referee
        seen["entries"] += referee.committed
        seen["reads"] += referee.reads_served
        seen["leaders"] += len(referee.leaders)
        seen["snapshots restored"] += referee.restored
        seen["crashes"] += sum(member.life for member in world.members.values())
        seen["changes of members"] += len(set(referee.members.values()))
    assert seen["entries"] > 500
    assert seen["reads"] > 200
    assert seen["leaders"] > 80
    assert seen["snapshots restored"] > 10
    assert seen["crashes"] > 40
    assert seen["changes of members"] > 100


def test_a_seed_is_one_history() -> None:
    first, second = run(5), run(5)
    assert first.referee.states == second.referee.states
    assert first.now == second.now


@pytest.mark.parametrize("name", [name for name in MUTATIONS if name not in RARE])
def test_mutation_is_caught(name: str) -> None:
    assert first_seed_to_catch(name, MUTATIONS[name].max_seeds), f"{name} was not caught"


@pytest.mark.search
@pytest.mark.parametrize("name", sorted(RARE))
def test_mutation_is_caught_in_time(name: str) -> None:
    assert first_seed_to_catch(name, MUTATIONS[name].max_seeds), f"{name} was not caught"


@pytest.mark.search
@pytest.mark.parametrize("block", range(LONG_BLOCKS))
def test_more_seeds(block: int) -> None:
    count = LONG_SEEDS // LONG_BLOCKS
    broken = list(run_many(100 + block * count, count, os.cpu_count() or 1))
    assert not broken, "\n".join(broken)


@pytest.mark.search
@pytest.mark.seeded
def test_new_seeds() -> None:
    for seed in range(NEW_SEED, NEW_SEED + 100):
        run_seed(seed)
