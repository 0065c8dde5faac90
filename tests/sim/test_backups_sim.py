"""Dumps, rehearsals and lost repositories under faults, with a virtual clock. `cluster/backups.py` has the rules."""

from __future__ import annotations

import pytest

from shoal.core.data.backups import known_repositories, schedule
from shoal.manager.backups.repositories import Repositories
from tests.seeds import further_seeds
from tests.sim.cluster.backups import RULES, run

LONG_SEEDS = 20
MUTATIONS = {
    "backups-are-proven": (schedule, "with_due_rehearsal", lambda *arguments: arguments[-2]),
    "hung-dump-blocks-nothing": (Repositories, "sharing", Repositories.alone),
    "cancel-ends-the-dump": (schedule, "cancelled", lambda state, _now_ns: state),
    "repository-is-created-once": (known_repositories, "may_create", lambda *_: True),
    "ended-backups-are-reported": (schedule, "plan_coverage", lambda *_: None),
}


def test_a_history_obeys_the_rules() -> None:
    world = run(0)
    assert not world.broken, "python -m tests.sim.cluster.backups 0"
    assert set(world.judged) >= set(RULES)


@pytest.mark.parametrize("seed", further_seeds(1, LONG_SEEDS, new_count=1))
def test_more_histories(seed: int) -> None:
    assert not run(seed).broken, f"python -m tests.sim.cluster.backups {seed}"


@pytest.mark.search
@pytest.mark.parametrize("rule", sorted(RULES))
def test_mutation_is_caught(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert rule in run(0).broken
