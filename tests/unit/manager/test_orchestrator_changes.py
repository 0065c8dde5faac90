"""The orchestrator skips plans for changes that can't matter, without missing any that do."""

from __future__ import annotations

import random

import pytest

from shoal.core.settings.service import BLUE_GREEN, CANARY, REBALANCE, STRATEGY
from shoal.lib.clock import ManualClock
from shoal.manager.loops import reconcilers as loops
from shoal.model.actions import Action, LogEntry
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import Placement, UpdateConfig
from shoal.model.states import Availability, NodeState
from shoal.store.apply import apply_entry
from tests.doubles.consensus import make_store
from tests.doubles.releasing import template
from tests.doubles.swarm import BAD_IMAGE, SECOND, PureSwarm, service_spec


class FollowingSwarm(PureSwarm):
    """Plans only for keys marked dirty, like the real loop, and checks the result against a full plan."""

    def __init__(self, node_count: int) -> None:
        self.dirty: set[str] = set()
        self.wakes: dict[str, int] = {}
        self.planned = 0
        super().__init__(node_count)
        self._oracle = loops.orchestrator(make_store(), ManualClock(), self.new_id)

    def apply(self, *actions: Action) -> None:
        self.index += 1
        applied = apply_entry(self.tables, LogEntry(actions=actions, at_ns=self.now_ns), self.index)
        if applied.error is not None:
            raise applied.error
        for change in applied.changes:
            self.dirty.update(self._loops["orchestrator"].keys_of_change(self.view, change))

    def plan(self, name: str) -> tuple[list[Action], list[int]]:
        if name != "orchestrator":
            return super().plan(name)
        due = {key for key, at_ns in self.wakes.items() if at_ns <= self.now_ns}
        keys, self.dirty = sorted(self.dirty | due), set()
        rounds = self._loops[name].plan(self.view, keys, self.now_ns)
        self.planned += len(keys)
        for key, round_ in rounds.items():
            self.wakes.pop(key, None)
            if round_.wake_at_ns is not None:
                self.wakes[key] = round_.wake_at_ns
        self.check(set(keys))
        return [action for round_ in rounds.values() for action in round_.actions], list(self.wakes.values())

    def check(self, planned: set[str]) -> None:
        others = [service.id for service in self.view.find(Service) if service.id not in planned]
        for key, round_ in self._oracle.plan(self.view, others, self.now_ns).items():
            assert not round_.actions, f"{key} was not planned: {round_.why}"
            assert round_.wake_at_ns is None or self.wakes.get(key, 1 << 70) <= round_.wake_at_ns


def test_starting_service_is_not_planned_at_each_step() -> None:
    swarm = FollowingSwarm(3)
    service = swarm.create(service_spec("web", 50))
    swarm.settle()
    assert len(swarm.running(service)) == 50
    assert swarm.planned <= 3


NODE_CHANGES = {
    "down": lambda swarm: swarm.set_state("n1", NodeState.DOWN),
    "drained": lambda swarm: swarm.set_availability("n1", Availability.DRAIN),
    "relabelled": lambda swarm: swarm.set_labels("n1", full="yes"),
    "removed": lambda swarm: swarm.remove_node("n1"),
}


@pytest.mark.parametrize("change", NODE_CHANGES)
def test_a_task_leaves_a_node_that_changed_while_it_was_being_placed(change: str) -> None:
    swarm = FollowingSwarm(2)
    service = swarm.create(
        template(placement=Placement(constraints=("node.labels.full!=yes",)))(service_spec("web", 2))
    )
    for name in ("orchestrator", "allocator", "orchestrator"):
        swarm.apply(*swarm.plan(name)[0])
    placements, _ = swarm.plan("scheduler")
    assert len(placements) == 2
    NODE_CHANGES[change](swarm)
    swarm.apply(*placements)
    swarm.settle()
    assert [task.node_id for task in swarm.running(service)] == ["n2", "n2"]


@pytest.mark.parametrize("seed", range(30))
def test_selective_planning_misses_nothing(seed: int) -> None:
    chance = random.Random(seed)
    swarm = FollowingSwarm(3)
    for name, replicas in (("web", 4), ("everywhere", None)):
        config = UpdateConfig(
            parallelism=chance.choice([0, 1, 2]),
            order=chance.choice(["start-first", "stop-first"]),
            failure_action=chance.choice(["pause", "continue", "rollback"]),
            delay=chance.choice([0, 3 * SECOND]),
        )
        rebalance = {REBALANCE.label: "auto"} if replicas is not None and chance.random() < 0.5 else {}
        labels = chance.choice([{}, {STRATEGY.label: BLUE_GREEN}, {CANARY.label: "1"}])
        swarm.create(replace(service_spec(name, replicas), update_config=config, labels=labels | rebalance))
    for _ in range(12):
        service = chance.choice(["s-web", "s-everywhere"])
        node = f"n{chance.randint(1, 3)}"
        what = chance.randrange(8)
        if what < 3:
            swarm.set_image(service, chance.choice(["busybox:1", "busybox:2", BAD_IMAGE]))
        elif what == 3:
            swarm.scale("s-web", chance.randint(0, 8))
        elif what == 4:
            swarm.set_state(node, chance.choice([NodeState.DOWN, NodeState.READY]))
        elif what == 5:
            swarm.set_availability(node, chance.choice(list(Availability)))
        elif what == 6:
            swarm.roll_back(service)
        elif running := swarm.running(service):
            swarm.finish(chance.choice(running), chance.choice([0, 1]))
        for _ in range(chance.randint(0, 12)):
            swarm.round(swarm.now_ns + 60 * SECOND)
