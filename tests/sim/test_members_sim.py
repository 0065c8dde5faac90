"""Members, primaries and the floating address, with a virtual clock. `cluster/members.py` has the rules."""

from __future__ import annotations

import pytest

from tests.seeds import further_seeds
from tests.sim.cluster.members import RULES, run

SEEDS, LONG_SEEDS, MUTATION_SEEDS = 1, 100, 25
MUTATIONS = {
    "majority-is-kept": ("shoal.core.members.guard.reason_to_keep", lambda *_: ""),
    "members-are-apart": ("shoal.core.data.volumes.moves.obstacles.nodes_of_other_members", lambda *_: set()),
    "rebuilt-from-a-majority": ("shoal.core.data.rebuilds.has_majority", lambda *_: True),
    "unready-task-stays": ("shoal.core.dispatch.overlay.is_placed", lambda task: task.is_ready),
    "one-primary": (
        "shoal.core.dispatch.traffic._with_one_primary",
        lambda view, each, _: view.tasks_of_service(each.id),
    ),
    "one-holder": ("shoal.manager.loops.floating_address.CERTAIN_END_SECONDS", 3.0),
    "all-waits-end": ("shoal.manager.loops.floating_address.next_run_ns", lambda *_: None),
}


def test_histories_obey_the_rules() -> None:
    judged = set()
    # any change of the product can change what a seed brings about, so further seeds run until each rule was judged
    for seed in range(SEEDS + MUTATION_SEEDS):
        if seed >= SEEDS and judged >= set(RULES):
            break
        world = run(seed)
        assert not world.broken, f"python -m tests.sim.cluster.members {seed}"
        judged |= set(world.judged)
    assert judged >= set(RULES), "no rule is vacuous"


@pytest.mark.parametrize("seed", further_seeds(SEEDS, LONG_SEEDS, new_count=1))
def test_more_histories(seed: int) -> None:
    assert not run(seed).broken, f"python -m tests.sim.cluster.members {seed}"


@pytest.mark.search
@pytest.mark.parametrize("rule", sorted(RULES))
def test_a_mutation_breaks_its_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert any(rule in run(seed).broken for seed in range(MUTATION_SEEDS))
