"""Moves, backups, restores and leases, under faults, with a virtual clock. `cluster/volumes.py` lists the rules."""

from __future__ import annotations

import contextlib

import pytest

from shoal.agent.gates import StartGates
from shoal.core.data.backups import schedule
from shoal.core.data.volumes import kept_from_pruning
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.missing import MissingData
from shoal.core.data.volumes.moves import steps
from shoal.core.data.volumes.writers import Writers
from shoal.core.schedule import plan
from shoal.manager.leases import tasks as task_leases
from shoal.manager.sessions import session
from shoal.manager.volumes import moves
from shoal.manager.volumes.move_driver import MoveDriver
from tests.seeds import further_seeds
from tests.sim.cluster.volumes import RULES, run

SEEDS, LONG_SEEDS, MUTATION_SEEDS = 3, 200, 25


def check_seeds(seeds: range) -> set[str]:
    judged: set[str] = set()
    for seed in seeds:
        world = run(seed)
        assert not world.broken, f"python -m tests.sim.cluster.volumes {seed}"
        judged |= set(world.judged)
    return judged


def test_histories_obey_the_rules() -> None:
    assert check_seeds(range(SEEDS)) == set(RULES), "no rule is vacuous"


@pytest.mark.parametrize("seed", further_seeds(SEEDS, LONG_SEEDS))
def test_more_histories(seed: int) -> None:
    check_seeds(range(seed, seed + 1))


async def skip_the_last_pass(self: MoveDriver, move, is_last: bool, make_pass=MoveDriver._make_pass) -> str:
    return "" if is_last else await make_pass(self, move, is_last)


async def forget_to_tidy(self: MoveDriver, move) -> None:
    tidy = steps.replace(move, is_tidy=True)
    await self._write(move, lambda view: [steps.MOVES.put(view, move.id, tidy)])


MUTATIONS = {
    "no-row-is-lost": (MoveDriver, "_make_pass", skip_the_last_pass),
    "anonymous-volume-is-kept": (session, "plan_keeping", lambda *_: []),
    "one-node-writes": (Homes, "waits", lambda *_: False),
    "never-two-on-shared-storage": (task_leases, "certain_end_ns", lambda duration_ns: duration_ns // 4),
    "lost-task-fails-over": (task_leases, "ends_with_its_lease", lambda *_: False),
    "backup-is-of-one-moment": (StartGates, "holding", lambda *_: contextlib.nullcontext()),
    "everything-ends": (MoveDriver, "_finish", lambda self, _move: self._until(lambda _view: "never", 1e9)),
    "one-copy-remains": (MoveDriver, "_tidy", forget_to_tidy),
    "drained-node-is-empty": (moves, "plan_drains", lambda *_: schedule.Plan()),
    "adopted-service-waits": (plan, "has_named_volumes", lambda _spec: False),
    "prune-spares-data": (kept_from_pruning, "_is_mounted_by_a_revision", lambda *_: False),
    "one-writer-through-renames": (Writers, "reason_to_wait", lambda *_: ""),
    "nothing-starts-on-lost-data": (MissingData, "_owners", lambda *_: ()),
    "readers-see-the-data": (Homes, "of_reader", lambda *_: None),
    "backups-are-made": (schedule, "_due", lambda _plan, _subject, state, _now_ns: state),
}


def test_every_rule_has_a_mutation() -> None:
    assert set(MUTATIONS) == set(RULES)


@pytest.mark.search
@pytest.mark.parametrize("rule", sorted(MUTATIONS))
def test_mutation_is_caught(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTATIONS[rule])
    assert any(rule in run(seed).broken for seed in range(MUTATION_SEEDS))
