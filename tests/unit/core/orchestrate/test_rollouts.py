"""What a rollout stores, and what lies outside the bounds of the checker in `tests/sim/rollouts`."""

from __future__ import annotations

import pytest

from shoal.core.migrations import missing_facts
from shoal.core.orchestrate.phase import phase_of, storing
from shoal.errors import NotFound
from shoal.manager.control.service_plans import promotion_of, rolled_back_to
from shoal.model.actions import PatchTask, Remove, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.specs import UpdateConfig
from shoal.model.states import Availability, NodeState, Phase, TaskState, UpdateState
from tests.doubles.releasing import ReleasingSwarm, container, container_of, labelled, scaled, unchanged
from tests.doubles.swarm import BAD_IMAGE, SECOND, service_spec
from tests.unit.core.orchestrate.test_awaited_ports import release, site
from tests.unit.manager.test_releases import launched, message_of
from tests.unit.members.swarm import DB, MemberSwarm

CANARY = labelled(**{"shoal.update.canary": "1", "shoal.update.canary.promote-after": "60s"})
WITH_DATA = container(mounts=(Mount(type="volume", source="data-{{.Task.Slot}}", target="/data"),))


def task_of(swarm, id_, image):
    return next(task for task in swarm.running(id_) if swarm.image_of(task) == image)


def wanted_ids(swarm, id_):
    return [task.id for task in swarm.wanted(id_)]


def report(swarm, task, unready_because):
    swarm.apply(PatchTask(id=task.id, status=replace(task.status, unready_because=unready_because)))


def send(swarm, id_, change, seconds=20):
    swarm.send(id_, change)
    swarm.pass_seconds(seconds)


def with_canary(replicas=3):
    swarm, id_ = launched(replicas, CANARY)
    release(swarm, id_, "new", 10)
    return swarm, id_


def delayed(replicas):
    swarm, id_ = launched(replicas, delay=3600 * SECOND)
    release(swarm, id_, "new", 10)
    return swarm, id_


def paused(replicas, *changes):
    swarm, id_ = launched(replicas, *changes)
    release(swarm, id_, "new", 1)
    swarm.finish(task_of(swarm, id_, "new"))
    swarm.pass_seconds(2)
    return swarm, id_


@pytest.mark.parametrize("recovers_unseen", [False, True])
@pytest.mark.parametrize("change", [unchanged, scaled(4), labelled(a="b")])
def test_a_canary_that_was_unready_waits_for_a_person(recovers_unseen, change):
    swarm, id_ = with_canary()
    report(swarm, task_of(swarm, id_, "new"), "no answer")
    if recovers_unseen:
        report(swarm, task_of(swarm, id_, "new"), "")
    swarm.pass_seconds(1)
    send(swarm, id_, change, 900)
    assert "not promoted automatically because task" in message_of(swarm, id_)
    assert swarm.images(id_).count("new") == 1


def test_the_replacement_of_a_lost_canary_waits_its_own_time():
    swarm, id_ = with_canary()
    swarm.pass_seconds(50)
    swarm.set_state(task_of(swarm, id_, "new").node_id, NodeState.DOWN)
    swarm.pass_seconds(60)
    assert phase_of(swarm.service(id_)) == Phase.AWAITING_PROMOTION
    swarm.pass_seconds(60)
    assert swarm.update_state(id_) == "completed"


def test_scaling_leaves_the_last_slot_to_the_stable_release_and_brings_the_canary_back():
    swarm, id_ = with_canary()
    canary = task_of(swarm, id_, "new")
    send(swarm, id_, scaled(2))
    assert canary.id in wanted_ids(swarm, id_)
    send(swarm, id_, scaled(1), 900)
    assert swarm.images(id_) == ["good"]
    assert message_of(swarm, id_).startswith("awaiting promotion: 0 of 1 slots")
    send(swarm, id_, scaled(3))
    assert swarm.images(id_) == ["good", "good", "new"]
    swarm.settle()
    assert swarm.images(id_) == ["new"] * 3


def test_scaling_prefers_a_promoted_release_to_a_canary_when_the_stable_one_is_gone():
    swarm, id_ = with_canary(2)
    for _ in range(120):
        if swarm.images(id_) != ["new", "new"]:
            swarm.pass_seconds(1)
    assert phase_of(swarm.service(id_)) == Phase.SPREADING
    release(swarm, id_, "newer", 10)
    send(swarm, id_, scaled(1))
    assert swarm.images(id_) == ["new"]


@pytest.mark.parametrize(("value", "count"), [("50%", 2), ("100%", 4), ("none", 4)])
def test_a_person_can_widen_the_canaries(value, count):
    swarm, id_ = with_canary(4)
    send(swarm, id_, lambda spec: replace(spec, labels={"shoal.update.canary": value}))
    assert swarm.images(id_).count("new") == count


@pytest.mark.parametrize("fewest", [0, 1])
def test_a_paused_update_stays_paused_through_scaling_until_it_is_sent_again(fewest):
    swarm, id_ = paused(3)
    for count in (fewest, 3):
        send(swarm, id_, scaled(count))
        assert (swarm.update_state(id_), swarm.images(id_)) == ("paused", ["good"] * count)
    send(swarm, id_, unchanged)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("completed", ["new"] * 3)


@pytest.mark.parametrize("replicas", [1, 2])
def test_scaling_never_gives_data_back_to_the_release_before(replicas):
    swarm, id_ = paused(replicas, WITH_DATA)
    send(swarm, id_, scaled(replicas - 1))
    assert "new" not in swarm.images(id_)
    send(swarm, id_, scaled(replicas))
    assert task_of(swarm, id_, "new").slot == replicas


@pytest.mark.parametrize("sizes", [(1, 3), (0, 3), (1, 2, 3)])
def test_scaling_gives_no_other_slots_data_to_a_canary(sizes):
    swarm, id_ = launched(3, CANARY, WITH_DATA)
    release(swarm, id_, "new", 10)
    for size in sizes:
        send(swarm, id_, scaled(size), 5)
    assert {task.slot: swarm.image_of(task) for task in swarm.running(id_)} == {1: "good", 2: "good", 3: "new"}


def set_availability(swarm, node_id, availability):
    swarm.set_availability(node_id, availability)
    swarm.pass_seconds(5)


@pytest.mark.parametrize("latest", ["new", "newer"])
def test_a_drain_never_gives_a_global_services_data_back_to_the_release_before(latest):
    swarm, id_ = launched(None, WITH_DATA, monitor=60 * SECOND)
    release(swarm, id_, "new", 1)
    node_id = task_of(swarm, id_, "new").node_id
    set_availability(swarm, node_id, Availability.DRAIN)
    release(swarm, id_, latest, 1)
    set_availability(swarm, node_id, Availability.ACTIVE)
    assert [swarm.image_of(task) for task in swarm.running(id_) if task.node_id == node_id] == [latest]


@pytest.mark.parametrize("change", [unchanged, WITH_DATA])
def test_the_canary_of_a_global_service_keeps_its_node_through_drains(change):
    swarm, id_ = launched(None, CANARY, change)
    release(swarm, id_, "new", 10)
    node_ids = [task_of(swarm, id_, image).node_id for image in ("good", "new")]
    for availability in (Availability.DRAIN, Availability.ACTIVE):
        for node_id in node_ids:
            set_availability(swarm, node_id, availability)
    assert [task.node_id for task in swarm.running(id_) if swarm.image_of(task) == "new"] == node_ids[1:]


def test_a_release_that_keeps_losing_its_readiness_is_undone():
    swarm, id_ = launched(2, labelled(**{"shoal.update.progress-deadline": "20s"}), failure_action="rollback")
    release(swarm, id_, "new", 1)
    for reason in ["no answer", ""] * 10:
        if swarm.update_state(id_) == "updating":
            assert swarm.images(id_) == ["good", "new"]
            report(swarm, task_of(swarm, id_, "new"), reason)
        swarm.pass_seconds(3)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("rollback_completed", ["good"] * 2)


def test_a_task_that_is_unready_at_once_displaces_no_working_one():
    swarm, id_ = launched(1, order="start-first")
    swarm.send(id_, container(image="new"))
    while "new" not in swarm.images(id_):
        swarm.round()
    old = task_of(swarm, id_, "good")
    report(swarm, task_of(swarm, id_, "new"), "no answer")
    swarm.settle()
    assert (swarm.update_state(id_), wanted_ids(swarm, id_)) == ("paused", [old.id])


def test_members_do_not_wait_forever_for_one_that_the_release_has_broken():
    swarm = MemberSwarm(**{"update.progress-deadline": "10s"})
    swarm.update(DB, lambda spec: replace(spec, update_config=UpdateConfig(failure_action="continue")))
    swarm.set_image(DB, "next")
    swarm.pass_seconds(1)
    swarm.report(3, unready_because="broken")
    swarm.pass_seconds(20)
    assert (swarm.update_state(DB), len(swarm.ready())) == ("paused", 2)


@pytest.mark.parametrize(("first", "target"), [("first", "first"), (BAD_IMAGE, "third")])
def test_a_release_during_a_rollback_trusts_only_a_revision_that_has_run(first, target):
    swarm = ReleasingSwarm(1)
    id_ = swarm.launch(service_spec(image=first))
    for image in ("second", "third"):
        release(swarm, id_, image)
    swarm.apply(Replace(object=rolled_back_to(swarm.view, swarm.service(id_), 1, swarm.now_ns)))
    swarm.send(id_, container(image="fourth"))
    assert container_of(swarm.target(id_)).image == target


@pytest.mark.parametrize("strategy", ["rolling", "blue-green"])
def test_an_update_completes_only_when_the_slowest_node_has_dropped_the_old_task(strategy):
    swarm, id_ = site(1, labels={"shoal.update.strategy": strategy})
    swarm.traffic_removal_seconds = 30
    swarm.silent.add(task_of(swarm, id_, "old").node_id)
    release(swarm, id_, "new", 20)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("updating", ["new"])
    swarm.pass_seconds(20)
    assert (swarm.update_state(id_), len(swarm.tasks(id_, TaskState.RUNNING))) == ("completed", 2)


def test_a_node_that_missed_a_release_needs_no_promotion_of_its_own():
    swarm, id_ = launched(None, labelled(**{"shoal.update.canary": "1"}))
    swarm.set_state("n3", NodeState.DOWN)
    release(swarm, id_, "new")
    swarm.apply(promotion_of(swarm.service(id_), swarm.now_ns))
    swarm.settle()
    send(swarm, id_, labelled(a="b"))
    swarm.set_state("n3", NodeState.READY)
    swarm.settle()
    assert (swarm.update_state(id_), swarm.images(id_)) == ("", ["new"] * 3)


@pytest.mark.parametrize("begin", [with_canary, paused, delayed])
def test_a_rollout_is_derived_without_touching_a_task_or_the_status(begin):
    swarm, id_ = begin(3)
    status, tasks = swarm.service(id_).update_status, wanted_ids(swarm, id_)
    swarm.apply(Replace(object=replace(swarm.service(id_), rollout=None)))
    swarm.apply(*missing_facts.rollouts(swarm.view))
    swarm.pass_seconds(10)
    assert (swarm.service(id_).update_status, wanted_ids(swarm, id_)) == (status, tasks)
    send(swarm, id_, scaled(4))
    assert swarm.images(id_).count("good") == (2 if begin is delayed else 3)


def test_what_an_earlier_leader_has_decided_overrules_the_stored_rollout():
    swarm, id_ = launched(3)
    release(swarm, id_, "new", 1)
    swarm.patch_service(id_, update_status=replace(swarm.service(id_).update_status, state=UpdateState.PAUSED))
    swarm.settle()
    assert (swarm.update_state(id_), swarm.images(id_)) == ("paused", ["good", "good", "new"])


def test_verdicts_give_a_service_no_new_version_and_apply_only_to_the_one_that_they_are_for():
    swarm, id_ = with_canary()
    before = swarm.service(id_)
    patch = storing(before, replace(before.rollout, failed=(1,)))
    with pytest.raises(NotFound):
        swarm.apply(patch, Remove(kind="task", id="none", must_exist=True))
    assert swarm.service(id_) == before
    swarm.apply(patch)
    assert swarm.service(id_) == replace(before, rollout=patch.rollout)
    swarm.apply(promotion_of(before, swarm.now_ns), patch)
    assert swarm.service(id_).rollout.phase == Phase.SPREADING


def test_an_old_task_on_a_dead_node_does_not_keep_an_update_from_completing():
    swarm, id_ = site(1)
    swarm.traffic_removal_seconds = 10**6
    swarm.set_state(task_of(swarm, id_, "old").node_id, NodeState.DOWN)
    release(swarm, id_, "new", 20)
    assert swarm.update_state(id_) == "completed"


def test_a_cancelled_drain_leaves_one_task_to_a_blue_green_service():
    swarm, id_ = site(1, labels={"shoal.update.strategy": "blue-green"})
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.decide()
    swarm.set_availability("n1", Availability.ACTIVE)
    swarm.settle()
    assert swarm.images(id_) == ["old"]


def test_an_update_waits_for_members_that_were_scaled_away_but_must_stay():
    swarm = MemberSwarm()
    swarm.set_image(DB, "next")
    swarm.pass_seconds(1)
    swarm.report(1, unready_because="lagging")
    swarm.scale(DB, 1)
    swarm.pass_seconds(60)
    assert (swarm.update_state(DB), swarm.member(1).spec_version) == ("updating", 1)
    assert "db.1 is not ready" in swarm.findings("members")[0]
    swarm.report(1, unready_because="")
    swarm.pass_seconds(60)
    assert (swarm.update_state(DB), swarm.ready()) == ("completed", {1: "n1"})
