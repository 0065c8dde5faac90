"""A swarm that looks after itself, under faults and with a virtual clock. `cluster/monitoring.py` lists the rules."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from shoal.agent import image_pruning as collector
from shoal.agent import scaling as load
from shoal.core.history import incidents
from shoal.core.images import auto_update as following
from shoal.core.scaling import decision
from shoal.core.status.notifications import ledger
from shoal.manager.control import service_plans
from shoal.manager.images import auto_update as tag_loop
from shoal.manager.images import needed
from shoal.manager.status import heartbeat, node_checks, notifier
from shoal.model.base import replace
from tests.seeds import further_seeds
from tests.sim.cluster.monitoring import RULES, digest, run

SEEDS, LONG_SEEDS, MUTATION_SEEDS = 4, 150, 25


def check_seeds(seeds: range) -> set[str]:
    judged: set[str] = set()
    for seed in seeds:
        world = run(seed)
        assert not world.broken, f"python -m tests.sim.cluster.monitoring {seed}"
        judged |= set(world.judged)
    return judged


def test_histories_obey_the_rules() -> None:
    assert check_seeds(range(SEEDS)) == set(RULES), "no rule is vacuous"


@pytest.mark.parametrize("seed", further_seeds(SEEDS, LONG_SEEDS))
def test_more_histories(seed: int) -> None:
    check_seeds(range(seed, seed + 1))


async def nothing(*_: object) -> None:
    pass


def changed(owner: object, name: str, change: Callable[..., object]) -> tuple[object, str, object]:
    """Replace a function by one that gets it as its first argument."""
    original = getattr(owner, name)
    return owner, name, lambda *arguments, **keywords: change(original, *arguments, **keywords)


def overshoots(wish, policy, current, samples, is_starting):
    wanted, reason = wish(policy, current, samples, is_starting)
    return (wanted + 1 if policy.minimum and wanted == current else wanted), reason


async def takes_failure_for_success(send, self, notification):
    if self._store.clock.now_ns() % 2:
        await send(self, notification)


def goes_back_on_failure(follow, self, service, found, failure):
    return follow(self, service, digest(1) if failure else found, "")


MUTATIONS = {
    "steady-load-is-steady": changed(decision, "_wish", overshoots),
    "load-is-met": (decision, "TOLERANCE", 1.0),
    "scaling-is-no-release": (service_plans, "next_scaling", lambda *_, **__: None),
    "idle-service-sleeps": changed(decision, "_wish", lambda wish, *given, **_: wish(*given[:3], is_starting=True)),
    "requests-wake": (load.LoadMeter, "note_waiting", lambda *_: None),
    "needed-images-stay": changed(needed, "needed_references", lambda references, specs: references(specs)[:1]),
    "disks-have-space": (collector.ImageCollector, "collect_as_needed", nothing),
    "tags-are-followed": (following, "is_news", lambda *_: False),
    "bad-digest-is-tried-once": changed(following, "observed", lambda see, *given: replace(see(*given), refused=())),
    "failing-registry-changes-nothing": changed(tag_loop.AutoUpdate, "_follow", goes_back_on_failure),
    "nothing-is-lost": changed(notifier.Notifier, "_send", takes_failure_for_success),
    "nothing-is-repeated": changed(ledger, "_told", lambda told, *given: replace(told(*given), is_told=False)),
    "failures-are-told": (node_checks.NodeChecks, "_plan", lambda *_: []),
    "planned-work-is-quiet": changed(
        ledger, "_due", lambda due, entry, *given: due(replace(entry, since_ns=0), *given)
    ),
    "history-is-true": (incidents, "_following", lambda incident, *_: incident),
    "heartbeat-is-true": (heartbeat, "reason_to_withhold", lambda *_: ""),
}


def test_every_rule_has_a_mutation() -> None:
    assert set(MUTATIONS) == set(RULES)


@pytest.mark.search
@pytest.mark.parametrize("rule", sorted(MUTATIONS))
def test_a_mutation_breaks_its_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert any(rule in run(seed).broken for seed in range(MUTATION_SEEDS))
