"""The whole cluster under faults with a virtual clock: managers, agents, fake engines, applications and their users.

`cluster/rules.py` lists what must hold, `cluster/faults.py` what goes wrong. A seed always gives the same history;
errors contain the command that reproduces them.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from shoal.core.dispatch import session_pace
from tests.seeds import NEW_SEED, further_seeds
from tests.sim.cluster.mutations import MUTATIONS
from tests.sim.cluster.rules import RULES
from tests.sim.cluster.seeds import COMMAND, Outcome, run_many, run_seed

REPOSITORY = Path(__file__).resolve().parents[2]
# at least two, to show that seeds give different histories
CI_FULL_SEEDS = 2
CI_LIGHT_SEEDS = 12
LONG_BLOCKS = 10
LONG_FULL_SEEDS = 100
LONG_LIGHT_SEEDS = 500
PROCESSES = 2


@pytest.fixture(autouse=True)
def in_the_repository(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(REPOSITORY)


def run_seeds(first: int, count: int, is_light: bool) -> list[Outcome]:
    """Run seeds in new processes, whose hash seed is fixed, and demand that they break no rule."""
    outcomes = list(run_many(range(first, first + count), is_light, PROCESSES))
    assert len(outcomes) == count
    complaints = [outcome.complaint() for outcome in outcomes if outcome.broken]
    assert not complaints, "\n".join(complaints)
    return outcomes


@pytest.mark.parametrize(("count", "is_light"), [(CI_FULL_SEEDS, False), (CI_LIGHT_SEEDS, True)], ids=["full", "light"])
def test_seeds_obey_the_rules_and_are_repeatable(count: int, is_light: bool) -> None:
    digests = [outcome.digest for outcome in run_seeds(0, count, is_light)]
    assert len(set(digests)) == count
    # alone in its process this time
    assert run_seeds(count - 1, 1, is_light)[0].digest == digests[-1]


def test_every_rule_has_a_mutation_that_fits_the_code() -> None:
    assert {mutation.rule for mutation in MUTATIONS.values()} == set(RULES)
    for mutation in MUTATIONS.values():
        assert mutation.compile().co_freevars == mutation.function.__code__.co_freevars


@pytest.mark.search
@pytest.mark.parametrize("name", sorted(MUTATIONS))
def test_mutation_is_caught(name: str) -> None:
    done = subprocess.run([*COMMAND, "--mutation", name], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.search
@pytest.mark.parametrize("block", range(LONG_BLOCKS))
def test_more_seeds(block: int) -> None:
    outcomes = run_seeds(CI_FULL_SEEDS + block * LONG_FULL_SEEDS, LONG_FULL_SEEDS, is_light=False)
    outcomes += run_seeds(CI_LIGHT_SEEDS + block * LONG_LIGHT_SEEDS, LONG_LIGHT_SEEDS, is_light=True)
    assert {rule for outcome in outcomes for rule in outcome.judged} == set(RULES), "no rule is vacuous"


@pytest.mark.search
@pytest.mark.seeded
def test_new_seeds() -> None:
    run_seeds(NEW_SEED, CI_FULL_SEEDS, is_light=False)
    run_seeds(NEW_SEED, CI_LIGHT_SEEDS, is_light=True)


@pytest.mark.parametrize("seed", [0, *further_seeds(1, 5, new_count=1)])
def test_the_rules_hold_at_the_pace_of_a_large_swarm(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_pace, "SIGNS_PER_SECOND", 1)
    outcome = run_seed(seed, is_light=False)
    assert not outcome.broken, outcome.complaint()
