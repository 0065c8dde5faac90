"""Services and jobs that fail are reported with their cause, and planned work is not."""

from __future__ import annotations

import pytest

from shoal.core.settings.service import CRON_ENABLE, CRON_SCHEDULE, CRON_SKIP_RUNNING
from shoal.core.status import silences
from shoal.core.status.jobs import BAD_RUNS, plan_outcome
from shoal.core.status.notifications.ledger import ENTRIES
from shoal.errors import InvalidArgument
from shoal.manager.status.findings import survey_store
from shoal.model.actions import PatchTask, Remove
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.specs import Limit, Placement, ResourceRequirements, RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskCause, TaskState
from tests.doubles.releasing import container, forced, labelled, template
from tests.doubles.swarm import BAD_IMAGE, SECOND, job_spec, service_spec
from tests.unit.status.watched import WatchedSwarm, site
from tests.unit.volumes.swarm import spec_of

ONCE = RestartPolicy(condition="none")
NOWHERE = Placement(constraints=("node.labels.rack==1",))
SCHEDULED = labelled(**{CRON_ENABLE.label: "true", CRON_SCHEDULE.label: "@every 100s"})


@pytest.mark.parametrize("replicas", [1, None])
@pytest.mark.parametrize(("code", "told"), [(47, ["replicas web raised"]), (0, [])])
def test_a_service_that_is_not_restarted_is_only_done_if_it_succeeded(replicas, code, told) -> None:
    swarm = WatchedSwarm(service_spec(replicas=replicas, restart_policy=ONCE))
    swarm.finish(swarm.running("s-web")[0], code)
    assert swarm.watch(600) == told
    assert ("exit (47)" in swarm.shown()) == bool(code)


@pytest.mark.parametrize("delay_seconds", [5, 70, 400])
def test_nothing_is_resolved_in_a_crash_loop(delay_seconds) -> None:
    swarm = WatchedSwarm(service_spec(restart_policy=RestartPolicy(delay=delay_seconds * SECOND)))
    told = []
    for _ in range(5):
        swarm.finish(swarm.running("s-web")[0])
        told += swarm.watch(delay_seconds + 90)
    assert {each.split()[-1] for each in told} == {"raised"}
    assert sorted(swarm.watch(400)) == sorted(each.replace("raised", "resolved") for each in told)
    assert "has crashed repeatedly" in swarm.shown("risk")


def test_running_out_of_memory_names_the_limit() -> None:
    swarm = WatchedSwarm(service_spec(resources=ResourceRequirements(limits=Limit(memory_bytes=8 << 20))))
    (task,) = swarm.running("s-web")
    killed = replace(task.status, state=TaskState.FAILED, err="exit (137): OOM killed", cause=TaskCause.OUT_OF_MEMORY)
    swarm.apply(PatchTask(id=task.id, status=killed))
    assert swarm.watch(100) == ["crashes web raised"]
    assert "memory limit of 8 MiB" in swarm.shown()


def test_a_failed_release_names_the_error_of_its_task() -> None:
    swarm = WatchedSwarm(service_spec(replicas=2))
    swarm.send("s-web", container(image=BAD_IMAGE))
    assert swarm.watch(60) == ["release web raised"]
    assert swarm.tasks("s-web", TaskState.REJECTED)[0].status.err in swarm.shown()


def test_an_update_that_stands_still() -> None:
    swarm = WatchedSwarm(replace(service_spec(), update_config=UpdateConfig(order="start-first")))
    swarm.send("s-web", template(placement=NOWHERE))
    assert swarm.watch(300) == ["update web raised"]
    assert "no suitable node" in swarm.shown()
    swarm.set_labels("n2", rack="1")
    assert swarm.watch(100) == ["update web resolved"]


@pytest.mark.parametrize(
    "spec",
    [
        job_spec(1, restart_policy=ONCE),
        job_spec(None, restart_policy=ONCE),
        SCHEDULED(service_spec("job", restart_policy=ONCE)),
    ],
)
def test_a_job_has_failed_until_a_run_succeeds(spec) -> None:
    swarm = WatchedSwarm(spec)
    swarm.finish(swarm.running("s-job")[0], 3)
    assert swarm.watch(10) == ["job job raised"]
    assert not ENTRIES.all(swarm.view)
    swarm.send("s-job", forced)
    assert swarm.watch(20) == []
    assert swarm.shown() == "job job has failed: task: non-zero exit (3)"
    for task in swarm.running("s-job"):
        swarm.finish(task, 0)
    assert swarm.watch(70) == ["job job resolved"]


def test_a_job_may_be_retried_but_not_for_ever() -> None:
    swarm = WatchedSwarm(job_spec(1))
    for told in ([], [], ["job job raised"]):
        swarm.finish(swarm.running("s-job")[0])
        assert swarm.watch(20) == told
    swarm.apply(Remove(kind="service", id="s-job"))
    swarm.apply(*plan_outcome(swarm.view, "s-job"))
    assert not BAD_RUNS.all(swarm.view)


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        (SCHEDULED(job_spec(1)), "is overdue"),
        (labelled(**{CRON_SKIP_RUNNING.label: "true"})(SCHEDULED(job_spec(1))), "is overdue"),
        (job_spec(1, placement=NOWHERE), "can't start: no suitable node"),
    ],
)
def test_a_job_that_never_ends_or_begins(spec, cause) -> None:
    swarm = WatchedSwarm(spec)
    assert swarm.watch(150) == []
    assert cause in swarm.shown("risk")
    assert "was due:" not in swarm.shown("risk"), "a task that merely runs has no error to quote"
    assert swarm.watch(200) == ["job job raised"]


def test_a_run_that_was_missed() -> None:
    swarm = WatchedSwarm(SCHEDULED(job_spec(1)), SCHEDULED(service_spec()))
    swarm.finish(swarm.running("s-job")[0], 0)
    assert swarm.watch(10) == []
    swarm.now_ns += 160 * SECOND
    assert swarm.watch(10) == ["job job raised"]
    assert "has missed its run" in swarm.shown()


def busy_swarm() -> WatchedSwarm:
    database = spec_of(labels={"https": "db.test"})
    return WatchedSwarm(database, site(replicas=3), service_spec("agent", None), job_spec(None))


def test_a_dead_node_is_one_message_that_names_its_services() -> None:
    swarm = busy_swarm()
    swarm.set_state("n1", NodeState.DOWN)
    assert swarm.watch(600) == ["node n1 raised"]
    assert "this affects agent, db, job, web" in swarm.shown()
    swarm.set_state("n1", NodeState.READY)
    assert swarm.watch(100) == ["node n1 resolved"]


@pytest.mark.parametrize(("seconds", "told"), [(600, []), (None, ["data db raised"])])
def test_silencing_a_node_covers_its_services_but_accepting_its_loss_does_not(seconds, told) -> None:
    swarm = busy_swarm()
    swarm.set_state("n1", NodeState.DOWN)
    swarm.silence("node", "n1", seconds)
    assert swarm.watch(400) == told
    assert swarm.watch(300) == (["node n1 raised"] if seconds else [])


def test_a_job_that_waits_for_a_dead_node_adds_no_message() -> None:
    swarm = WatchedSwarm(job_spec(1, placement=Placement(constraints=("node.id==n1",))))
    swarm.set_state("n1", NodeState.DOWN)
    assert swarm.watch(400) == ["node n1 raised"]
    assert "job job can't start" in swarm.shown()


def test_a_reboot_is_quiet_unless_the_host_stays_away() -> None:
    swarm = busy_swarm()
    swarm.promote(3)
    swarm.shut_down("n1")
    assert swarm.watch(180) == []
    swarm.set_state("n1", NodeState.READY)
    assert swarm.watch(300) == []
    swarm.shut_down("n1")
    assert swarm.watch(400) == ["node n1 raised"]


def test_moves_drains_and_slow_starts_are_quiet() -> None:
    swarm = busy_swarm()
    swarm.stop(move := swarm.begin("n2"))
    assert swarm.watch(180) == []
    swarm.complete(move)
    swarm.tidy(move)
    swarm.set_availability("n1", Availability.DRAIN)
    assert swarm.watch(100) == []
    swarm.silent |= {"n2", "n3"}
    swarm.create(service_spec("slow"))
    assert swarm.watch(180) == []
    assert swarm.watch(100) == ["replicas slow raised"]


def test_two_managers_are_a_risk_whose_acceptance_hides_no_failure() -> None:
    swarm = WatchedSwarm()
    swarm.promote(2)
    assert "no manager to spare" in swarm.shown("risk")
    swarm.silence("quorum", "swarm")
    swarm.promote(3)
    swarm.set_state("n3", NodeState.DOWN)
    swarm.set_availability("n3", Availability.DRAIN)
    assert "quorum swarm raised" in swarm.watch(100)


def test_the_number_of_silences_is_limited(monkeypatch) -> None:
    monkeypatch.setattr(silences, "MAX_SILENCES", 1)
    swarm = WatchedSwarm()
    swarm.silence("node", "n1", 10)
    with pytest.raises(InvalidArgument, match="end some"):
        swarm.silence("node", "n2", 10)
    swarm.watch(10)
    swarm.silence("node", "n2", 10)


def test_a_swarm_clock_that_is_ahead_makes_no_backup_overdue() -> None:
    swarm = WatchedSwarm(spec_of(labels={"backup.repository": "backups", "backup.schedule": "@hourly"}))
    swarm.apply(BACKUPS.put(swarm.view, "db/1", BackupState(since_ns=swarm.now_ns, last_due_ns=swarm.now_ns)))
    tomorrow_ns = swarm.now_ns + 86_400 * SECOND
    for wall_ns, is_overdue in ((swarm.now_ns, False), (tomorrow_ns, True)):
        assert any(each.needs_person for each in survey_store(swarm.view, tomorrow_ns, wall_ns=wall_ns)) == is_overdue
