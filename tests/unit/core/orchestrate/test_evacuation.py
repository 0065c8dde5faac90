"""A task that must leave a node that is up is replaced in the order of its service's updates."""

from __future__ import annotations

import pytest

from shoal.model.specs import Placement, RestartPolicy
from shoal.model.states import Availability, NodeState, TaskState
from tests.doubles.releasing import container, labelled
from tests.doubles.swarm import BAD_IMAGE, SECOND
from tests.unit.core.orchestrate.test_awaited_ports import release, site


def fewest_running(swarm, id_, seconds=20):
    return min(len(swarm.running(id_)) for _ in swarm.rounds(swarm.now_ns + seconds * SECOND))


def nodes(swarm, id_):
    return [task.node_id for task in swarm.tasks(id_, TaskState.RUNNING)]


@pytest.mark.parametrize(
    ("settings", "fewest"),
    [
        ({}, 1),
        ({"order": "stop-first", "labels": {"shoal.update.strategy": "blue-green"}}, 1),
        ({"order": "stop-first"}, 0),
        ({"labels": {"shoal.stateful": "true"}}, 0),
    ],
)
def test_a_drain_starts_first_where_updates_do(settings, fewest):
    swarm, id_ = site(1, **settings)
    swarm.set_availability("n1", Availability.DRAIN)
    assert fewest_running(swarm, id_) == fewest
    assert nodes(swarm, id_) == ["n2"]


def test_so_does_a_label_that_takes_a_task_off_its_node():
    swarm, id_ = site(1, template={"placement": Placement(constraints=("node.labels.a!=b",))})
    swarm.set_labels("n1", a="b")
    assert fewest_running(swarm, id_) == 1
    assert nodes(swarm, id_) == ["n2"]


@pytest.mark.parametrize("failure_action", ["pause", "rollback"])
@pytest.mark.parametrize("seconds", [10, 700], ids=["on trial", "failed"])
def test_a_drain_beside_a_bad_release_moves_the_good_one(failure_action, seconds):
    swarm, id_ = site(1, failure_action=failure_action)
    release(swarm, id_, "deaf", seconds)
    swarm.set_availability("n1", Availability.DRAIN)
    assert fewest_running(swarm, id_, 700) == 1
    assert (nodes(swarm, id_), swarm.images(id_), len(swarm.wanted(id_))) == (["n2"], ["old"], 1)


@pytest.mark.parametrize("superseded", ["deaf", BAD_IMAGE])
@pytest.mark.parametrize("drained", ["n1", "n2", "n3"])
def test_a_drain_never_waits_for_a_superseded_release(superseded, drained):
    swarm, id_ = site(3, nodes=3, failure_action="continue", parallelism=0)
    release(swarm, id_, superseded, 3)
    swarm.set_availability(drained, Availability.DRAIN)
    swarm.pass_seconds(2)
    with_canary = labelled(**{"shoal.update.canary": "1"})
    swarm.send(id_, lambda spec: with_canary(container(image="new")(spec)))
    assert fewest_running(swarm, id_) >= 3
    assert sorted(map(swarm.image_of, swarm.wanted(id_))) == ["new", "old", "old"]
    assert drained not in nodes(swarm, id_)


@pytest.mark.parametrize(("obstacle", "limit_seconds"), [("no place", 30), ("deaf", 100), ("no image", 100)])
def test_a_drain_ends_even_if_the_replacement_never_runs(obstacle, limit_seconds):
    swarm, id_ = site(1, nodes=1 if obstacle == "no place" else 2, labels={"shoal.update.progress-deadline": "100s"})
    swarm.listening["old"] = ()
    swarm.bad_images |= {"old"} if obstacle == "no image" else set()
    swarm.set_availability("n1", Availability.DRAIN)
    assert fewest_running(swarm, id_, limit_seconds - 1) == 1
    swarm.pass_seconds(2)
    assert (nodes(swarm, id_), len(swarm.wanted(id_))) == ([], 1)


def test_a_drain_keeps_the_limit_on_restarts():
    swarm, id_ = site(1, template={"restart_policy": RestartPolicy(max_attempts=1)})
    swarm.bad_images.add("old")
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.settle()
    assert (nodes(swarm, id_), len(swarm.tasks(id_, TaskState.REJECTED))) == ([], 2)


def test_a_drain_that_is_taken_back_leaves_the_task_alone():
    swarm, id_ = site(1, nodes=1)
    (before,) = swarm.wanted(id_)
    for availability in (Availability.DRAIN, Availability.ACTIVE):
        swarm.set_availability("n1", availability)
        swarm.pass_seconds(10)
    assert [task.id for task in swarm.wanted(id_)] == [before.id]


def test_a_replacement_that_loses_its_node_is_replaced_too():
    swarm, id_ = site(1, nodes=3)
    swarm.silent.add("n2")
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.pass_seconds(5)
    swarm.set_state("n2", NodeState.DOWN)
    assert fewest_running(swarm, id_) == 1
    assert nodes(swarm, id_) == ["n3"]
