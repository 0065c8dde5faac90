"""Nothing that Shoal does costs a quorum its majority, and lost members are only rebuilt from one."""

from __future__ import annotations

import re

import pytest

from shoal.core.data.backups.readiness import pausing_for_backup, readiness
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.moves.steps import plan_replacements
from shoal.core.members.quorum import reason_to_keep
from shoal.core.validation.service import prepare_service
from shoal.errors import Conflict, InvalidArgument, OutOfSequence
from shoal.model.actions import PatchTask, Remove
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.objects import TaskStatus
from shoal.model.specs import EndpointSpec, GlobalService, ServiceMode, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState
from tests.doubles.swarm import job_spec
from tests.unit.members.swarm import DB, MemberSwarm
from tests.unit.volumes.swarm import spec_of

SPREAD = {1: "n1", 2: "n2", 3: "n3"}
STOPPERS = {
    "update": lambda swarm: swarm.set_image(DB, "next"),
    "drain": lambda swarm: swarm.set_availability("n3", Availability.DRAIN),
    "scale": lambda swarm: swarm.scale(DB, 2),
}


@pytest.mark.parametrize("stopper", STOPPERS)
def test_work_waits_for_the_majority_beyond_any_deadline_and_then_goes_on(stopper):
    swarm = MemberSwarm(**{"update.progress-deadline": "10s"})
    before = swarm.member(3)
    swarm.lose("n1")
    STOPPERS[stopper](swarm)
    swarm.pass_seconds(30)
    assert swarm.ready() == {2: "n2", 3: "n3"}
    assert swarm.member(3).id == before.id
    assert "db.1 is not ready" in swarm.findings("members")[0]
    swarm.bring_back("n1")
    assert before.id not in [task.id for task in swarm.wanted(DB)]
    assert not any(task.kept_because for task in swarm.tasks(DB))
    assert stopper != "update" or swarm.update_state(DB) == "completed"


def test_a_prepared_successor_waits_too_and_a_broken_member_is_updated_first():
    swarm = MemberSwarm(**{"update.progress-deadline": "10s"})
    swarm.set_image(DB, "next")
    swarm.decide()
    swarm.report(1, unready_because="lagging")
    for _ in swarm.rounds():
        assert len(swarm.ready()) >= 2
    assert (swarm.update_state(DB), swarm.ready()) == ("completed", SPREAD)


def test_of_two_drained_nodes_only_one_loses_its_member():
    swarm = MemberSwarm()
    for node_id in ("n1", "n2"):
        swarm.set_availability(node_id, Availability.DRAIN)
    swarm.pass_seconds(10)
    assert len(swarm.ready()) == 2


def test_of_two_entries_that_each_saw_three_members_only_one_applies():
    swarm = MemberSwarm()
    first, second = (plan_replacements(swarm.view, [swarm.member(slot)], swarm.new_id, swarm.now_ns) for slot in (1, 2))
    swarm.apply(*first)
    with pytest.raises(OutOfSequence):
        swarm.apply(*second)


def test_a_member_on_a_node_of_unknown_state_neither_counts_nor_goes():
    swarm = MemberSwarm()
    swarm.set_state("n1", NodeState.UNKNOWN)
    assert all(reason_to_keep(swarm.view, swarm.member(slot)) for slot in SPREAD)


def test_a_member_that_a_backup_pauses_is_absent_until_the_backup_has_a_result():
    swarm = MemberSwarm(**{"backup.repository": "backups", "backup.consistency": "pause"})
    first, second, _ = subjects(swarm.view)
    state = BackupState(since_ns=1, last_due_ns=1, is_wanted=True)
    swarm.apply(BACKUPS.put(swarm.view, first.key, state), *pausing_for_backup(swarm.view, first, "n1", state))
    assert "db.1" in readiness(swarm.view, second, swarm.service(DB), state).waits_for
    with pytest.raises(OutOfSequence):
        pausing_for_backup(swarm.view, second, "n2", state)
    swarm.apply(BACKUPS.put(swarm.view, first.key, BackupState(since_ns=1, last_due_ns=1, results=1)))
    assert swarm.ready() == SPREAD


def test_members_stay_apart_and_may_move_to_a_free_node():
    swarm = MemberSwarm(node_count=2)
    assert swarm.ready() == {1: "n1", 2: "n2"}
    swarm.add_host("n3")
    swarm.add_host("n4")
    with pytest.raises(Conflict, match="another member"):
        swarm.begin("n2", "db-1")
    swarm.carry_out(swarm.begin("n4", "db-1"))
    assert swarm.ready() == SPREAD | {1: "n4"}


def test_a_lost_member_is_rebuilt_and_never_returns_to_its_old_copy():
    swarm = MemberSwarm(node_count=4, **{"quorum.replace-after": "1m"})
    swarm.lose("n1")
    swarm.pass_seconds(50)
    assert 1 not in swarm.ready()
    swarm.pass_seconds(20)
    swarm.bring_back("n1")
    assert swarm.ready() == SPREAD | {1: "n4"}
    assert not swarm.findings("data")
    swarm.lose("n4")
    swarm.remove_node("n4")
    swarm.pass_seconds(30)
    assert "no outdated copy" in swarm.reasons()[0]
    swarm.list_volumes("n1", remove=["db-1"])
    swarm.pass_seconds(30)
    assert swarm.ready() == SPREAD


def test_without_a_majority_only_a_person_starts_an_empty_member():
    swarm = MemberSwarm(node_count=5)
    for node_id in ("n1", "n2"):
        swarm.lose(node_id)
    for node_id in ("n1", "n2"):
        swarm.remove_node(node_id)
    swarm.pass_seconds(30)
    swarm.apply(*(Remove(kind="task", id=task.id) for task in swarm.tasks(DB) if not task.is_wanted))
    swarm.pass_seconds(30)
    assert swarm.ready() == {3: "n3"}
    swarm.list_volumes("n5", add=["db-1"])
    swarm.pass_seconds(30)
    assert swarm.ready() == {1: "n5", 2: "n4", 3: "n3"}


def test_members_are_rebuilt_one_at_a_time_and_a_failed_attempt_stays_on_its_node():
    swarm = MemberSwarm(node_count=7, replicas=5)
    swarm.silent |= {"n6", "n7"}
    for node_id in ("n1", "n2"):
        swarm.remove_node(node_id)
    swarm.pass_seconds(5)
    assert swarm.reasons() == ["waits while member db.1 is rebuilt"]
    swarm.list_volumes("n6", add=["db-1"])
    (attempt,) = swarm.view.tasks_of_node("n6")
    swarm.apply(PatchTask(id=attempt.id, status=TaskStatus(state=TaskState.FAILED)))
    swarm.silent.clear()
    swarm.pass_seconds(30)
    assert [swarm.ready()[slot] for slot in (1, 2)] == ["n6", "n7"]


def test_a_host_that_joins_again_keeps_its_data_and_a_lost_volume_is_rebuilt():
    swarm = MemberSwarm()
    swarm.remove_node("n1")
    swarm.add_host("n4", hostname="n1", volumes=("db-1",))
    swarm.list_volumes("n2", remove=["db-2"])
    swarm.finish(swarm.member(2))
    swarm.pass_seconds(30)
    assert swarm.ready() == SPREAD | {1: "n4"}


def test_two_members_are_a_risk_and_are_updated_one_at_a_time():
    swarm = MemberSwarm(replicas=2)
    assert "too few" in swarm.findings("members")[0]
    swarm.set_image(DB, "next")
    assert all(swarm.ready() for _ in swarm.rounds())
    assert swarm.update_state(DB) == "completed"


def test_members_that_shared_a_node_before_the_label_are_a_risk():
    swarm = MemberSwarm(node_count=2, quorum="false")
    swarm.update(DB, lambda spec: replace(spec, labels={"shoal.quorum": "true"}))
    assert "several members on node n1" in swarm.findings("members")[0]


@pytest.mark.parametrize(
    ("labels", "changes", "remedy"),
    [
        ({"quorum": "true"}, {"update_config": UpdateConfig(order="start-first")}, "stop-first"),
        ({"quorum": "true"}, {"mode": ServiceMode(global_=GlobalService())}, "replicated"),
        ({"quorum": "true", "home": "n1"}, {}, "remove shoal.home"),
        ({"quorum": "true", "stateful": "false"}, {}, "remove shoal.stateful"),
        ({"quorum": "true"}, {}, "data-{{.Task.Slot}}"),
        ({"primary": "true"}, {"endpoint_spec": EndpointSpec(mode="dnsrr")}, "vip"),
        ({"primary": "true", "update.strategy": "blue-green"}, {}, "remove shoal.update.strategy"),
        ({"ready": "true"}, {"mode": job_spec(1).mode}, "a job"),
    ],
)
def test_what_cannot_work_is_refused_with_a_remedy(labels, changes, remedy):
    with pytest.raises(InvalidArgument, match=re.escape(remedy)):
        prepare_service(replace(spec_of(labels=labels), **changes))
