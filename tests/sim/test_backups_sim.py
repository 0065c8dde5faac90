"""Dumps, rehearsals and lost repositories under faults, with a virtual clock. `cluster/backups.py` has the rules."""

from __future__ import annotations

import pytest

from shoal.core.data.backups import known_repositories, schedule
from shoal.manager.backups.repositories import Repositories
from tests.sim.cluster.backups import RULES, run

LONG_SEEDS = 20
MUTATIONS = {
    "backups-are-proven": (schedule, "with_due_rehearsal", lambda *arguments: arguments[-2]),
    "hung-dump-blocks-nothing": (Repositories, "sharing", Repositories.alone),
    "cancel-ends-the-dump": (schedule, "cancelled", lambda state, _now_ns: state),
    "repository-is-created-once": (known_repositories, "may_create", lambda *_: True),
    "ended-backups-are-reported": (schedule, "plan_coverage", lambda *_: None),
}


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.search) for each in range(1, LONG_SEEDS))])
def test_histories_obey_the_rules(seed: int) -> None:
    world = run(seed)
    assert not world.broken, f"python -m tests.sim.cluster.backups {seed}"
    assert set(world.judged) >= set(RULES)


@pytest.mark.long
@pytest.mark.parametrize("rule", sorted(RULES))
def test_mutation_is_caught(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert rule in run(0).broken
