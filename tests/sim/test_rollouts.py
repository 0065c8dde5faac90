"""Every state of small releases obeys the rules of `rollouts/rules.py`, and the checker finds deliberate faults."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.sim.cluster.mutations import Mutation
from tests.sim.rollouts import configurations, rules
from tests.sim.rollouts.configurations import ACTIONS, STRATEGIES, Configuration, all_configurations
from tests.sim.rollouts.search import search

# every strategy with every failure action, kind and flaw at least once
IN_CI = [
    each
    for each in all_configurations()
    if each.strategy != "defaults"
    and (each.action, each.kind, each.slots, each.flaw)
    in {
        ("rollback", "replicated", 3, "none"),
        ("pause", "replicated", 2, "crashes"),
        ("rollback", "global", 2, "turns-unready"),
        ("continue", "replicated", 1, "never-starts"),
        ("continue", "quorum", 3, "none"),
    }
]
# spares start in any order, so three slots have too many states for CI
IN_CI += [Configuration("defaults", "rollback", "replicated", 2, flaw) for flaw in ("none", "crashes")]
ORCHESTRATE = "core.orchestrate"
# a configuration that shows the fault, and the fault
FAULTS = {
    "spares get traffic at once": (
        "defaults,rollback,replicated,2,none",
        Mutation("trial-limits", f"{ORCHESTRATE}.spares:start", "withheld=False", "withheld=True"),
    ),
    "an unready canary is promoted": (
        "timed-canary,rollback,global,1,none",
        Mutation("trial-limits", f"{ORCHESTRATE}.rollout_failure:_has_faltered", "False or", "was_unready or"),
    ),
    "scaling forgets that a canary has failed": (
        "timed-canary,pause,replicated,1,none",
        Mutation(
            "edits-keep-the-phase",
            f"{ORCHESTRATE}.phase:advance",
            "if (rollout.phase, event) == (Phase.HELD, Event.EDIT): event = Event.RESTAGE",
        ),
    ),
    "scaling down ignores releases": (
        "stop-first,pause,replicated,2,crashes",
        Mutation("trial-limits", f"{ORCHESTRATE}.slot_release:release_ranks", "return dict.fromkeys(context.slots, 0)"),
    ),
    "scaling up adds the candidate": (
        "stop-first,pause,replicated,2,crashes",
        Mutation("trial-limits", f"{ORCHESTRATE}.slot_release:_stable_for", "return None"),
    ),
    "scaling ends a rollback": (
        "canary,pause,replicated,2,none",
        Mutation(
            "edits-keep-the-phase",
            f"{ORCHESTRATE}.phase:advance",
            "if (rollout.phase, event) == (Phase.ROLLING_BACK, Event.EDIT): return replace(rollout, phase=Phase.TRIAL)",
        ),
    ),
    "an unready task passes": (
        "start-first,rollback,replicated,2,turns-unready",
        Mutation(
            "trial-limits",
            f"{ORCHESTRATE}.trial:judge",
            "if task.status.unready_because and task.running_since_ns + monitor_ns <= now_ns: return Verdict.PASSED",
        ),
    ),
    "no automatic rollback": (
        "stop-first,rollback,global,1,crashes",
        Mutation("bad-is-undone", "manager.control.rollback_target:rollback_target", "return None"),
    ),
    "no update ends": (
        "stop-first,pause,global,1,none",
        Mutation("good-completes", f"{ORCHESTRATE}.rollout:_finish", "return context.rollout"),
    ),
    "updates end without tasks": (
        "stop-first,continue,global,1,never-starts",
        Mutation("completed-works", f"{ORCHESTRATE}.rollout_failure:shortage", "return ''"),
    ),
    "start-first stops first": (
        "start-first,pause,global,1,none",
        Mutation(
            "last-task-stays",
            f"{ORCHESTRATE}.update:_start_successor",
            "slot.latest.spec_version > 1",
            "not slot.is_running",
        ),
    ),
    "failures are read from the history": (
        "stop-first,continue,global,1,none",
        Mutation(
            "history-decides-nothing",
            f"{ORCHESTRATE}.update_progress:_measure_slot",
            "if any(map(has_ended_by_itself, slot.tasks)): verdict = Verdict.FAILED",
        ),
    ),
}


def assert_sound(configuration: Configuration, disturbances: int) -> None:
    broken = search(configuration, disturbances).broken
    assert not broken, "\n".join((str(configuration), *broken.values()))


@pytest.mark.parametrize("configuration", IN_CI, ids=str)
def test_one_disturbance_breaks_no_rule(configuration):
    assert_sound(configuration, 1)


@pytest.mark.search
@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_the_published_bounds(strategy, action):
    for each in all_configurations():
        if (each.strategy, each.action) == (strategy, action):
            assert_sound(each, each.max_disturbances)


@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_is_found(name, monkeypatch):
    configuration, mutation = FAULTS[name]
    monkeypatch.setattr(mutation.function, "__code__", mutation.compile())
    outcomes = (search(Configuration.parse(configuration), count, until_broken=mutation.rule) for count in range(3))
    assert any(mutation.rule in each.broken for each in outcomes)


def test_every_rule_has_a_fault_and_none_imports_what_it_judges():
    assert {mutation.rule for _, mutation in FAULTS.values()} == set(rules.RULES)
    for module in (rules, configurations):
        imports = [line for line in Path(module.__file__).read_text().splitlines() if "import " in line]
        assert not [line for line in imports if "shoal" in line]
