"""A bad release doesn't spread, and costs no task that it needn't."""

from __future__ import annotations

import pytest

from shoal.model.base import replace
from shoal.model.specs import Placement, UpdateConfig
from shoal.model.states import Availability, NodeState
from tests.doubles.releasing import ReleasingSwarm, container, forced, scaled, template
from tests.doubles.swarm import BAD_IMAGE, service_spec
from tests.unit.core.orchestrate.test_awaited_ports import reached_by, release, site
from tests.unit.core.orchestrate.test_update_rules import MAX_MEMORY_SHARE_OF_NODE


@pytest.mark.parametrize("replicas", [4, None])
@pytest.mark.parametrize(("failing_slots", "state"), [(1, "completed"), (2, "paused")])
def test_the_failure_ratio_counts_slots_however_often_they_restart(replicas, failing_slots, state):
    labels = {"shoal.update.progress-deadline": "60s"}
    swarm, id_ = site(replicas, nodes=4, labels=labels, order="stop-first", max_failure_ratio=0.3)
    release(swarm, id_, "new", 0)
    for _ in range(45):
        for task in swarm.running(id_):
            if swarm.image_of(task) == "new" and (task.slot or int(task.node_id[1])) <= failing_slots:
                swarm.finish(task)
        swarm.pass_seconds(2)
    assert swarm.update_state(id_) == state


def test_without_room_the_old_task_stays_until_there_is_some():
    swarm, id_ = site(1, nodes=1, template={"resources": MAX_MEMORY_SHARE_OF_NODE})
    release(swarm, id_, "new", 60)
    assert swarm.images(id_) == ["old"]
    message = swarm.service(id_).update_status.message
    assert "slot 1 keeps its old task" in message
    assert "insufficient resources" in message
    swarm.add_node("n2", 2)
    swarm.pass_seconds(60)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("completed", ["new"])


@pytest.mark.parametrize(
    ("order", "state", "image"), [("start-first", "paused", "old"), ("stop-first", "completed", "new")]
)
def test_an_update_on_a_full_network_loses_its_address_to_no_other_task(order, state, image):
    swarm = ReleasingSwarm(1, subnet="10.0.0.0/29")
    other = swarm.launch(reached_by("81:80", service_spec("other")))
    id_ = swarm.launch(replace(reached_by("80:80", service_spec(image="old")), update_config=UpdateConfig(order=order)))
    swarm.send(other, scaled(5))
    swarm.pass_seconds(10)
    release(swarm, id_, "new")
    assert (swarm.update_state(id_), swarm.images(id_)) == (state, [image])


def crash(swarm, _id, task):
    swarm.finish(task)


def lose_node(swarm, _id, task):
    swarm.set_state(task.node_id, NodeState.DOWN)
    swarm.pass_seconds(10)
    swarm.set_state(task.node_id, NodeState.READY)


def drain(swarm, _id, task):
    swarm.set_availability(task.node_id, Availability.DRAIN)
    swarm.pass_seconds(10)
    swarm.set_availability(task.node_id, Availability.ACTIVE)


def grow(swarm, id_, task):
    swarm.add_node("n9", 9)
    if task.slot:
        swarm.send(id_, scaled(3))


@pytest.mark.parametrize("replicas", [2, None])
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("seconds", [10, 700], ids=["on trial", "paused"])
@pytest.mark.parametrize("event", [crash, lose_node, drain, grow])
def test_slots_that_a_bad_release_has_not_reached_keep_the_good_one(replicas, order, seconds, event):
    swarm, id_ = site(replicas, order=order)
    release(swarm, id_, "deaf", seconds)
    before = swarm.images(id_)
    event(swarm, id_, next(task for task in swarm.running(id_) if task.node_id == "n2"))
    swarm.pass_seconds(30)
    assert swarm.images(id_) == before + ["old"] * (event is grow)
    release(swarm, id_, "new")
    assert (swarm.update_state(id_), set(swarm.images(id_))) == ("completed", {"new"})


@pytest.mark.parametrize("replicas", [1, None])
@pytest.mark.parametrize("history_limit", [1, 5])
def test_a_task_that_ends_beside_a_bad_successor_is_back_when_the_update_pauses(replicas, history_limit):
    swarm, id_ = site(replicas, nodes=1)
    swarm.limit_history(history_limit)
    release(swarm, id_, "deaf", 10)
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(700)
    assert (swarm.update_state(id_), swarm.images(id_), len(swarm.wanted(id_))) == ("paused", ["old"], 1)


@pytest.mark.parametrize(("order", "image"), [("start-first", "old"), ("stop-first", "crashing")])
def test_a_release_that_has_run_keeps_its_slot_only_if_the_two_must_not_overlap(order, image):
    swarm, id_ = site(1, order=order)
    release(swarm, id_, "crashing", 0)
    swarm.live(id_, 30, crashing="crashing")
    assert (swarm.update_state(id_), list(map(swarm.image_of, swarm.wanted(id_)))) == ("paused", [image])


@pytest.mark.parametrize("history_limit", [1, 5])
def test_a_crash_just_as_a_missing_image_is_released_does_not_end_the_service(history_limit):
    swarm, id_ = site(1, order="stop-first")
    swarm.limit_history(history_limit)
    swarm.finish(swarm.running(id_)[0])
    release(swarm, id_, BAD_IMAGE, 30)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("paused", ["old"])


def test_after_a_failed_rollback_a_working_release_restarts_as_itself():
    swarm, id_ = site(1)
    release(swarm, id_, "new")
    swarm.bad_images.add("old")
    swarm.go_back(id_)
    swarm.pass_seconds(30)
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(30)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("rollback_paused", ["new"])


def test_a_node_on_which_only_the_new_release_may_run_gets_that():
    swarm, id_ = site(None, template={"placement": Placement(constraints=("node.labels.a!=b",))})
    swarm.send(id_, lambda spec: template(placement=None)(container(image="deaf")(spec)))
    swarm.pass_seconds(700)
    swarm.set_labels("n2", a="b")
    swarm.add_node("n3", 3, labels={"a": "b"})
    swarm.pass_seconds(30)
    assert {task.node_id: swarm.image_of(task) for task in swarm.wanted(id_)} == {
        "n1": "old",
        "n2": "deaf",
        "n3": "deaf",
    }


@pytest.mark.parametrize("tolerance", [{"max_failure_ratio": 0.5}, {"failure_action": "continue"}])
@pytest.mark.parametrize("overdue_slots", [1, 2])
def test_overdue_successors_that_get_a_node_together_take_turns(tolerance, overdue_slots):
    labels = {"shoal.update.progress-deadline": "60s"}
    swarm, id_ = site(4, labels=labels, order="stop-first", **tolerance)
    on_labelled_node = template(placement=Placement(constraints=("node.labels.disk==fast",)))
    swarm.send(id_, lambda spec: on_labelled_node(container(image="new")(spec)))
    swarm.pass_seconds(60 * overdue_slots + 10)
    assert len(swarm.wanted(id_)) == 4 + overdue_slots + 1
    swarm.set_labels("n1", disk="fast")
    # the leader decides more quickly than a task stops
    while swarm.decide() or swarm.round():
        assert len(swarm.running(id_)) >= 3
    assert (swarm.update_state(id_), swarm.images(id_)) == ("completed", ["new"] * 4)


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("replicas", [2, None])
@pytest.mark.parametrize("later_image", [BAD_IMAGE, "new"])
def test_a_superseded_release_is_no_longer_tried_beside_a_running_task(order, replicas, later_image):
    swarm, id_ = site(replicas, order=order, failure_action="continue", parallelism=0)
    release(swarm, id_, BAD_IMAGE, 0)
    superseded_version = swarm.service(id_).spec_version
    one_at_a_time = replace(swarm.service(id_).spec.update_config, parallelism=1)
    swarm.send(id_, lambda spec: replace(forced(container(image=later_image)(spec)), update_config=one_at_a_time))
    for _ in range(20):
        swarm.pass_seconds(1)
        assert superseded_version not in {task.spec_version for task in swarm.wanted(id_)}
        assert swarm.running(id_)
