"""What needs a person, in swarms that the real plans have brought into that state."""

from __future__ import annotations

import pytest

from shoal.core.routes.findings import CertificateStatus
from shoal.core.settings.service import CANARY
from shoal.core.status.nodes import FULL_DISKS, no_leader
from shoal.core.status.survey import survey
from shoal.model.actions import PatchNode, Replace
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.monitoring import DiskReport
from shoal.model.objects import ManagerStatus
from shoal.model.specs import Placement, RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState
from tests.doubles.releasing import ReleasingSwarm, container, labelled, unchanged
from tests.doubles.swarm import BAD_IMAGE, SECOND, job_spec, service_spec
from tests.unit.volumes.swarm import DataSwarm, spec_of

ROLLS_BACK = UpdateConfig(parallelism=1, failure_action="rollback")


def kinds(swarm: ReleasingSwarm) -> list[str]:
    """The kinds of the alerts; undecided ones with a question mark."""
    return [
        alert.kind + "?" * alert.is_undecided
        for alert in survey(swarm.view, swarm.now_ns)
        if alert.severity == "failure"
    ]


def text(swarm: ReleasingSwarm) -> str:
    return "\n".join(alert.text for alert in survey(swarm.view, swarm.now_ns) if alert.severity == "failure")


def test_a_swarm_at_rest_has_none() -> None:
    swarm = ReleasingSwarm(3)
    for spec in (service_spec(replicas=3), service_spec("all", None), service_spec("off", 0), job_spec(1)):
        swarm.launch(spec)
    assert kinds(swarm) == []
    assert "no leader" in no_leader(swarm.view, 1).text


@pytest.mark.parametrize(("labels", "expected"), [({}, ["data"]), ({"stateful": "false"}, [])])
def test_a_task_that_runs_without_its_data_needs_a_person(labels, expected) -> None:
    swarm = DataSwarm(spec_of(labels=labels))
    assert kinds(swarm) == []
    swarm.remove_node("n1")
    swarm.settle()
    assert kinds(swarm) == expected
    assert ("task db.1 started without the data of volume data" in text(swarm)) == bool(expected)
    swarm.set_image("s-db", "next")
    swarm.settle()
    assert kinds(swarm) == []


def test_a_service_that_has_done_its_work_lacks_nothing() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(service_spec(restart_policy=RestartPolicy(condition="on-failure")))
    swarm.finish(swarm.running(id_)[0], 0)
    swarm.pass_seconds(30)
    assert kinds(swarm) == []


def test_an_automatic_rollback_stays_until_somebody_acts() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(replace(service_spec(replicas=2), update_config=ROLLS_BACK))
    swarm.send(id_, container(image="crashes"))
    swarm.live(id_, 2)
    assert kinds(swarm) == ["crashes?", "release?"]
    swarm.live(id_, 60, crashing="crashes")
    assert kinds(swarm) == ["release"]
    assert "a release of service web was rolled back because a task has ended" in text(swarm)
    swarm.send(id_, unchanged)
    assert kinds(swarm) == []


def test_a_rollback_by_hand_and_a_waiting_canary_are_no_alerts() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(labelled(**{CANARY.label: "1"})(service_spec(replicas=2)))
    swarm.send(id_, container(image="new"))
    swarm.pass_seconds(60)
    assert (swarm.update_state(id_), kinds(swarm)) == ("paused", [])
    swarm.go_back(id_)
    swarm.pass_seconds(60)
    assert kinds(swarm) == []


def test_a_paused_update_is_one_alert_unless_nothing_runs() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(service_spec(replicas=2))
    swarm.send(id_, container(image="crashes"))
    swarm.live(id_, 60, crashing="crashes")
    assert [kind for kind in kinds(swarm) if "?" not in kind] == ["release"]
    assert "update paused" in text(swarm)
    for task in swarm.running(id_):
        swarm.finish(task)
    assert "replicas" in kinds(swarm)


def test_missing_replicas_come_with_their_reason() -> None:
    swarm = ReleasingSwarm(2)
    swarm.launch(service_spec(replicas=3, placement=Placement(max_replicas=1)))
    assert kinds(swarm) == ["replicas"]
    assert "service web runs 2 of 3 tasks: no suitable node" in text(swarm)


@pytest.mark.parametrize("replicas", [1, None], ids=["replicated", "global"])
def test_crashes_explain_missing_replicas_and_end_after_a_quiet_time(replicas: int | None) -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(service_spec(replicas=replicas))
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(10)
    assert kinds(swarm) == ["replicas?"], "one crash is what restarts are for"
    swarm.live(id_, 25, crashing="busybox")
    assert [kind for kind in kinds(swarm) if "?" not in kind] == ["crashes"]
    assert "keeps crashing: task: non-zero exit (1)" in text(swarm)
    swarm.pass_seconds(200)
    assert kinds(swarm) == ["crashes", "replicas?"]
    swarm.pass_seconds(120)
    assert kinds(swarm) == []


def test_a_release_that_repairs_a_service_ends_its_alert_at_once() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(service_spec(image=BAD_IMAGE))
    assert kinds(swarm) == ["crashes", "replicas?"]
    swarm.send(id_, container(image="good"))
    swarm.pass_seconds(30)
    assert kinds(swarm) == []


def test_a_node_that_is_down_unless_it_was_drained() -> None:
    swarm = ReleasingSwarm(2)
    swarm.set_state("n2", NodeState.UNKNOWN)
    assert kinds(swarm) == ["node?"]
    swarm.set_state("n2", NodeState.DOWN)
    assert kinds(swarm) == ["node"]
    swarm.set_availability("n2", Availability.DRAIN)
    assert kinds(swarm) == []


@pytest.mark.parametrize(
    ("managers", "down", "is_at_risk"), [(1, 0, False), (2, 0, False), (3, 1, True), (5, 1, False), (5, 2, True)]
)
def test_the_majority_is_at_risk_when_failures_have_used_up_the_spare_managers(
    managers: int, down: int, is_at_risk: bool
) -> None:
    swarm = ReleasingSwarm(managers)
    for number in range(1, managers + 1):
        swarm.apply(PatchNode(id=f"n{number}", manager_status=ManagerStatus(raft_id=number, address="")))
        if number <= down:
            swarm.set_state(f"n{number}", NodeState.DOWN)
    assert ("quorum" in kinds(swarm)) == is_at_risk
    for number in range(1, managers + 1):
        swarm.set_state(f"n{number}", NodeState.UNKNOWN)
    assert "quorum?" in kinds(swarm)


def test_a_backup_that_has_failed() -> None:
    swarm = ReleasingSwarm()
    id_, labels = swarm.launch(service_spec("db")), {"shoal.backup.repository": "restic"}
    swarm.update(id_, labelled(**labels, **{"shoal.backup.command": "dump"}))
    cluster = swarm.view.cluster()
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels))))
    for key in ("db/1", "(swarm)/0"):
        swarm.apply(BACKUPS.put(swarm.view, key, BackupState(since_ns=1, last_due_ns=1, error="no space")))
    assert kinds(swarm) == ["backup", "backup"]
    for what in ("db.1", "the swarm's state"):
        assert f"{what}: the last backup failed: no space" in text(swarm)


def test_a_certificate_and_a_gateway_that_fail() -> None:
    swarm = ReleasingSwarm()
    statuses = [CertificateStatus(host=f"{each}.test", source="acme", error=each) for each in ("", "refused")]
    swarm.apply(PatchNode(id="n1", description=replace(swarm.node("n1").description, gateway_error="port 80 is used")))
    assert [alert.text for alert in survey(swarm.view, swarm.now_ns, statuses) if alert.needs_person] == [
        "certificate of refused.test: there is none yet; refused",
        "node n1 doesn't serve all routes: port 80 is used",
    ]


def test_a_disk_that_is_nearly_full() -> None:
    swarm = ReleasingSwarm()
    swarm.apply(FULL_DISKS.put(swarm.view, "n1", DiskReport(text="/data is 93% full")))
    assert kinds(swarm) == ["disk"]
    assert "/data is 93% full" in text(swarm)


@pytest.mark.parametrize("history_limit", [0, 1, 2, 5])
@pytest.mark.parametrize("replicas", [1, None])
def test_crashes_are_paced_and_reported_however_short_the_history_of_tasks(history_limit, replicas) -> None:
    swarm = ReleasingSwarm(1)
    id_ = swarm.launch(service_spec(replicas=replicas, restart_policy=RestartPolicy(delay=5 * SECOND)))
    swarm.limit_history(history_limit)
    for _ in range(6):
        swarm.finish(*swarm.running(id_))
        swarm.pass_seconds(4)
        assert not swarm.running(id_)
        swarm.pass_seconds(2)
    assert "service web keeps crashing" in text(swarm)
    assert len(swarm.view.tasks_of_service(id_)) == max(2, history_limit)
    swarm.send(id_, container(image="mended"))
    swarm.pass_seconds(60)
    assert len(swarm.view.tasks_of_service(id_)) == max(1, history_limit)
