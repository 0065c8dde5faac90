"""Random stacks keep their rows on hosts that are restored, emptied, cloned and joined again."""

from __future__ import annotations

import pytest

from shoal.core.data.copies import generations
from shoal.core.data.copies.care import Care
from shoal.core.data.copies.catalog import Catalog
from shoal.model.volumes.stamps import Damage
from tests.seeds import further_seeds
from tests.sim.stacks import RULES, run

SEEDS, LONG_SEEDS, MUTATION_SEEDS = 6, 300, 25
NO_COMPARISON = (generations, "_damage", lambda *_: Damage.NONE)
MUTATIONS = {
    "sees-every-write": NO_COMPARISON,
    "damage-is-reported": NO_COMPARISON,
    "heals-as-in-compose": (Catalog, "care", lambda *_: Care.PRECIOUS),
    "stack-recovers": (Catalog, "_is_same_host", lambda *_: False),
}


def test_histories_obey_the_rules() -> None:
    judged: set[str] = set()
    for seed in range(SEEDS):
        world = run(seed)
        assert not world.broken, f"python -m tests.sim.stacks {seed}"
        judged |= set(world.judged)
    assert judged >= set(RULES), "no rule is vacuous"


@pytest.mark.parametrize("seed", further_seeds(SEEDS, LONG_SEEDS, new_count=6))
def test_more_histories(seed: int) -> None:
    assert not run(seed).broken, f"python -m tests.sim.stacks {seed}"


@pytest.mark.search
@pytest.mark.parametrize("rule", sorted(RULES))
def test_mutation_is_caught(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert any(rule in run(seed).broken for seed in range(MUTATION_SEEDS))


@pytest.mark.parametrize("seed", [6711, 7507], ids=["emptied three times", "readers with a folder"])
def test_rare_histories(seed: int) -> None:
    assert not run(seed).broken
