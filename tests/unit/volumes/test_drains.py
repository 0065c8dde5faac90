"""A drained node keeps its stateful tasks until their volumes have moved."""

from __future__ import annotations

import pytest

from shoal.core.data.volumes.moves.drain import RECORD_KEPT_NS, RETRY_NS, drain_findings, plan_drains
from shoal.core.data.volumes.moves.outcome import tasks_left, tasks_waiting
from shoal.core.status.doctor.finding_lines import as_check
from shoal.model.specs import Placement
from shoal.model.states import Availability, NodeState
from shoal.model.volumes.moves import MOVES, Move, Phase
from tests.doubles.swarm import service_spec
from tests.unit.volumes.swarm import DataSwarm, spec_of

ON_N1 = Placement(constraints=("node.id==n1",))


def drained(*specs, **options) -> DataSwarm:
    swarm = DataSwarm(*specs or [spec_of()], **options)
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.settle()
    return swarm


def plan(swarm: DataSwarm) -> list[Move]:
    while actions := plan_drains(swarm.view, swarm.new_id, swarm.now_ns).actions:
        swarm.apply(*actions)
    return sorted(MOVES.all(swarm.view).values(), key=lambda move: move.id)


def test_volumes_leave_one_after_another_for_the_emptiest_nodes() -> None:
    swarm = DataSwarm(spec_of(), spec_of("cache", "cache", labels={"home": "n1"}))
    swarm.update("s-cache", lambda _: spec_of("cache", "cache"))
    swarm.create(service_spec("agent", None))
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.settle()
    assert tasks_left(swarm.view, swarm.node("n1")) == ["cache.1", "db.1"]
    (first,) = plan(swarm)
    swarm.carry_out(first)
    _, second = plan(swarm)
    swarm.carry_out(second)
    assert swarm.places("cache") + swarm.places() == ["n2", "n3"]
    assert not tasks_left(swarm.view, swarm.node("n1"))
    assert plan_drains(swarm.view, swarm.new_id, swarm.now_ns).wake_at_ns <= swarm.now_ns + RECORD_KEPT_NS
    swarm.now_ns += RECORD_KEPT_NS
    assert not plan(swarm)


@pytest.mark.parametrize(
    ("spec", "node_count"),
    [
        (spec_of(labels={"stateful.on-drain": "wait"}), 3),
        (spec_of("db", "data", "/srv"), 3),
        (spec_of(placement=ON_N1), 3),
        (spec_of(), 1),
    ],
)
def test_a_task_that_could_never_move_stops_and_waits(spec, node_count: int) -> None:
    swarm = drained(spec, node_count=node_count)
    assert not plan(swarm)
    assert not tasks_left(swarm.view, swarm.node("n1"))
    assert tasks_waiting(swarm.view, swarm.node("n1")) == ["db.1"]


def test_after_a_failure_the_task_runs_on_and_another_node_is_tried_later() -> None:
    swarm = drained()
    (first,) = plan(swarm)
    swarm.stop(first)
    swarm.fail(first)
    swarm.tidy(first)
    assert swarm.places() == ["n1"]
    assert [as_check(each).text for each in drain_findings(swarm.view)] == [
        "it is still on the drained node n1: it broke"
    ]
    assert len(plan(swarm)) == 1
    swarm.now_ns += RETRY_NS
    (second,) = plan(swarm)
    assert (first.target_id, second.target_id) == ("n2", "n3")


def test_without_a_node_that_is_up_the_reason_is_recorded() -> None:
    swarm = drained(node_count=2)
    swarm.set_state("n2", NodeState.UNKNOWN)
    assert not plan(swarm)
    swarm.set_state("n2", NodeState.DOWN)
    (move,) = plan(swarm)
    swarm.settle()
    assert (move.error, swarm.places()) == ("cannot move volume data: node n2 is down", ["n1"])
    swarm.set_availability("n1", Availability.ACTIVE)
    assert not plan(swarm)


def test_the_only_target_may_have_the_copy_already() -> None:
    swarm = drained(node_count=2)
    (move,) = plan(swarm)
    swarm.list_volumes("n2", add=["data"])
    swarm.put(move, phase=Phase.FAILED)
    swarm.settle()
    assert swarm.places() == ["n1"]
    assert len(plan(swarm)) == 1


def test_a_node_that_is_active_again_keeps_its_volumes() -> None:
    swarm = drained()
    plan(swarm)
    swarm.set_availability("n1", Availability.ACTIVE)
    assert [move.error for move in plan(swarm)] == ["its node is no longer drained"]
