"""Tasks that wait for other services."""

from __future__ import annotations

import pytest

from shoal.core.schedule.dependencies import what_is_waited_for
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.settings.values import Dependency
from shoal.core.tasks.waits import (
    wait_message,
)
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.manager.control.service_plans import new_service
from shoal.model.actions import Create, PatchTask, Remove
from shoal.model.base import replace
from shoal.model.containers.spec import HealthConfig
from shoal.model.objects import ContainerStatus, TaskStatus
from shoal.model.specs import RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState
from tests.doubles.releasing import ReleasingSwarm, container, scaled
from tests.doubles.swarm import job_spec, service_spec

LABEL = "shoal.depends-on"
ONCE = RestartPolicy(condition="none")


def dependent(label, name="app", replicas=1, **template):
    return replace(service_spec(name, replicas, "old", **template), labels={LABEL: label})


def reason(swarm, id_):
    wait = what_is_waited_for(swarm.service(id_), swarm.view)
    return wait_message(wait) if wait else ""


def end_all(swarm, id_, code=0):
    while running := swarm.running(id_):
        swarm.finish(running[0], code)
        swarm.pass_seconds(1)
    swarm.pass_seconds(30)


def migrated(replicas=1, **settings):
    """Return a swarm in which a migration has completed, the ids of that, of its dependent, and of the next in line."""
    swarm = ReleasingSwarm(3)
    migrate = swarm.launch(replace(service_spec("migrate", replicas, "old", restart_policy=ONCE), **settings))
    app, proxy = swarm.launch(dependent("migrate:completed")), swarm.launch(dependent("app", "proxy"))
    assert not swarm.running(app)
    end_all(swarm, migrate)
    assert swarm.images(app) == swarm.images(proxy) == ["old"]
    return swarm, migrate, app, proxy


def release(swarm, ids, image="new"):
    for id_ in ids:
        swarm.send(id_, container(image=image))
    swarm.pass_seconds(1)


def test_the_label():
    assert DEPENDS_ON.parse({}) == ()
    assert DEPENDS_ON.parse({LABEL: "db, migrate:completed"}) == (
        Dependency(service="db"),
        Dependency(service="migrate", condition="completed"),
    )
    for bad in ("db:sometimes", ":running"):
        with pytest.raises(InvalidArgument, match="use SERVICE or SERVICE:started or SERVICE:running or SERVICE:comp"):
            DEPENDS_ON.parse({LABEL: bad})


def test_started_does_not_wait_for_health_and_running_does():
    swarm = ReleasingSwarm()
    early, late = swarm.launch(dependent("db:started", "early")), swarm.launch(dependent("db", "late"))
    assert reason(swarm, early) == "waits for service db, which does not exist"
    swarm.silent.add("n1")
    (task,) = swarm.tasks(swarm.launch(service_spec("db")))
    assert reason(swarm, early) == "waits for service db to start"
    status = TaskStatus(state=TaskState.STARTING, container=ContainerStatus(container_id="c", pid=7))
    swarm.apply(PatchTask(id=task.id, status=status))
    assert (reason(swarm, early), reason(swarm, late)) == ("", "waits for service db to run")


@pytest.mark.parametrize(
    ("condition", "code", "starts"),
    [("started", 0, 1), ("started", 1, 1), ("running", 0, 1), ("running", 1, 0), ("completed", 1, 0)],
)
def test_a_dependency_that_has_ended(condition, code, starts):
    swarm = ReleasingSwarm()
    end_all(swarm, swarm.launch(service_spec("init", restart_policy=ONCE)), code)
    assert len(swarm.running(swarm.launch(dependent(f"init:{condition}")))) == starts


@pytest.mark.parametrize("condition", ["started", "running"])
@pytest.mark.parametrize(("replicas", "waits"), [(1, True), (2, False)])
def test_a_release_waits_for_the_new_task_of_a_dependency_that_has_only_one(condition, replicas, waits):
    swarm = ReleasingSwarm()
    db, app = swarm.launch(service_spec("db", replicas, "old")), swarm.launch(dependent(f"db:{condition}"))
    swarm.silent.add("n1")
    release(swarm, [db, app])
    assert bool(reason(swarm, app)) == waits
    swarm.silent.clear()
    swarm.pass_seconds(30)
    assert swarm.images(app) == ["new"]


def test_a_service_without_replicas_counts_as_started():
    swarm = ReleasingSwarm()
    swarm.launch(service_spec("db", 0))
    assert swarm.running(swarm.launch(dependent("db:started")))


def test_a_job_is_complete_when_its_present_run_is():
    swarm = ReleasingSwarm()
    job, app = swarm.launch(job_spec(2, 2)), swarm.launch(dependent("job:completed"))
    end_all(swarm, job)
    assert reason(swarm, app) == ""
    release(swarm, [job])
    swarm.finish(swarm.running(job)[0], 0)
    assert reason(swarm, app) == "waits for service job to complete"


@pytest.mark.parametrize("replicas", [1, 2, None], ids=["one", "two", "global"])
def test_each_release_is_migrated_before_anything_that_depends_on_it_is_updated(replicas):
    swarm, migrate, *others = migrated(replicas)
    for image, before in (("new", "old"), ("old", "new")):
        release(swarm, [migrate, *others], image)
        for _ in range(replicas or 3):
            swarm.pass_seconds(30)
            assert [swarm.images(id_) for id_ in others] == [[before], [before]]
            swarm.finish(swarm.running(migrate)[0], 0)
        swarm.pass_seconds(30)
        assert [swarm.images(id_) for id_ in others] == [[image], [image]]


@pytest.mark.parametrize("ending", ["pause", "rollback", "rolled back by hand"])
def test_a_migration_that_fails_stops_the_release_until_the_next(ending):
    swarm, migrate, *others = migrated(
        update_config=UpdateConfig(failure_action="rollback" if ending == "rollback" else "pause")
    )
    release(swarm, [migrate, *others])
    swarm.finish(swarm.running(migrate)[0])
    swarm.pass_seconds(1)
    if ending == "rolled back by hand":
        swarm.go_back(migrate)
        swarm.pass_seconds(1)
    end_all(swarm, migrate)
    assert reason(swarm, others[0]).startswith("waits for service migrate to complete")
    swarm.pass_seconds(900)
    assert [swarm.images(id_) for id_ in others] == [["old"], ["old"]]
    release(swarm, [migrate, *others], "fixed")
    end_all(swarm, migrate)
    assert [swarm.images(id_) for id_ in others] == [["fixed"], ["fixed"]]


def test_a_rollback_does_not_wait_for_a_migration_that_has_failed():
    swarm, migrate, app, _ = migrated()
    release(swarm, [app])
    swarm.pass_seconds(30)
    release(swarm, [migrate])
    end_all(swarm, migrate, 1)
    swarm.go_back(app)
    swarm.pass_seconds(30)
    assert swarm.images(app) == ["old"]


def test_a_completed_migration_does_not_run_again_and_holds_nothing_up():
    swarm, migrate, app, _ = migrated()
    (run,) = swarm.tasks(migrate)
    swarm.set_state(run.node_id, NodeState.DOWN)
    swarm.send(app, scaled(3))
    swarm.pass_seconds(60)
    assert (len(swarm.running(app)), swarm.tasks(migrate)) == (3, [run])


def test_a_global_migration_is_not_awaited_from_nodes_that_are_away():
    swarm, migrate, app, _ = migrated(None)
    swarm.set_state("n2", NodeState.DOWN)
    swarm.set_availability("n3", Availability.DRAIN)
    release(swarm, [migrate, app])
    end_all(swarm, migrate)
    assert swarm.images(app) == ["new"]


def test_a_migration_waits_for_the_database_of_its_own_release():
    swarm = ReleasingSwarm()
    db, migrate = (
        swarm.launch(service_spec("db", 1, "old")),
        swarm.launch(dependent("db", "migrate", restart_policy=ONCE)),
    )
    end_all(swarm, migrate)
    swarm.send(db, container(image="new"))
    swarm.send(migrate, container(image="new"))
    for _ in swarm.rounds():
        assert swarm.images(db) == ["new"] or not any(task.node_id for task in swarm.wanted(migrate))
    assert swarm.images(migrate) == ["new"]


def test_services_that_name_each_other_or_what_is_gone_are_still_judged():
    swarm = ReleasingSwarm()
    one = swarm.launch(service_spec("one"))
    two = swarm.launch(dependent("one", "two"))
    three = swarm.launch(dependent("one,two", "three"))
    swarm.send(one, lambda spec: replace(spec, labels={LABEL: "two,gone:completed"}))
    assert (reason(swarm, two), reason(swarm, three)) == ("", "")


def report_started(swarm, id_, state=TaskState.STARTING):
    status = TaskStatus(state=state, container=ContainerStatus(container_id="c", pid=7))
    swarm.apply(PatchTask(id=max(swarm.wanted(id_), key=lambda task: task.spec_version).id, status=status))


def starting_database(**check):
    """Return a swarm whose node reports nothing by itself, and a database that isn't healthy yet."""
    swarm = ReleasingSwarm()
    swarm.silent.add("n1")
    db = create(swarm, container(healthcheck=HealthConfig(test=("CMD", "x"), **check))(service_spec("db")))
    report_started(swarm, db)
    return swarm, db


def create(swarm, spec):
    """Like `launch`, but without letting a minute pass."""
    swarm.apply(Create(object=new_service(swarm.view, spec.name, spec, "", swarm.now_ns)))
    swarm.pass_seconds(1)
    return spec.name


def is_placed(swarm, id_):
    return any(task.status.state >= TaskState.ASSIGNED for task in swarm.wanted(id_))


@pytest.mark.parametrize(
    ("spec", "waits"),
    [
        (dependent("db:started", restart_policy=ONCE), True),
        (dependent("db:started", replicas=None, restart_policy=ONCE), True),
        (dependent("db:started", restart_policy=RestartPolicy(condition="on-failure", max_attempts=2)), True),
        (replace(job_spec(1), labels={LABEL: "db:started"}), True),
        (dependent("db:started", restart_policy=RestartPolicy(condition="on-failure")), False),
        (dependent("db:started"), False),
    ],
)
def test_a_service_with_few_attempts_waits_for_health(spec, waits):
    swarm, db = starting_database()
    id_ = create(swarm, spec)
    swarm.pass_seconds(60)
    assert is_placed(swarm, id_) != waits
    report_started(swarm, db, TaskState.RUNNING)
    swarm.pass_seconds(1)
    assert is_placed(swarm, id_)


@pytest.mark.parametrize(
    ("check", "seconds"),
    [
        ({"interval": SECOND_NS}, 30),
        ({"retries": 100}, 75),
        ({"start_period": 200 * SECOND_NS}, 275),
        ({"start_period": 3600 * SECOND_NS}, 450),
    ],
)
def test_the_wait_for_health_has_a_limit(check, seconds):
    swarm, _ = starting_database(**check)
    setup = create(swarm, dependent("db:started", restart_policy=ONCE))
    swarm.pass_seconds(seconds - 2)
    assert not is_placed(swarm, setup)
    swarm.pass_seconds(4)
    assert is_placed(swarm, setup)


def test_restarts_of_an_unhealthy_database_do_not_renew_the_limit():
    swarm, db = starting_database(interval=SECOND_NS)
    setup = create(swarm, dependent("db:started", restart_policy=ONCE))
    for _ in range(3):
        assert not is_placed(swarm, setup) or swarm.wanted(db)[0].failures_before > 1
        swarm.pass_seconds(10)
        report_started(swarm, db, TaskState.FAILED)
        swarm.pass_seconds(6)
        report_started(swarm, db)
    swarm.pass_seconds(1)
    assert is_placed(swarm, setup)


@pytest.mark.parametrize("condition", ["none", "on-failure"])
def test_the_next_migration_waits_for_the_health_of_the_next_database(condition):
    swarm = ReleasingSwarm()
    db = swarm.launch(service_spec("db"))
    migrate = swarm.launch(dependent("db:started", restart_policy=RestartPolicy(condition=condition)))
    end_all(swarm, migrate)
    swarm.silent.add("n1")
    release(swarm, [db, migrate])
    for state in (TaskState.STARTING, TaskState.RUNNING):
        report_started(swarm, db, state)
        swarm.pass_seconds(20)
        assert is_placed(swarm, migrate) == (state == TaskState.RUNNING)


@pytest.mark.parametrize("action", ["pause", "rollback"])
@pytest.mark.parametrize("fate", ["removed", "off", "broken"])
@pytest.mark.parametrize("condition", ["started", "running", "completed"])
def test_a_restored_release_runs_and_grows_whatever_became_of_its_dependency(condition, fate, action):
    swarm = ReleasingSwarm()
    other = swarm.launch(service_spec("other", restart_policy=ONCE))
    app = swarm.launch(replace(dependent(f"other:{condition}"), update_config=UpdateConfig(failure_action=action)))
    end_all(swarm, other)
    if fate == "removed":
        swarm.apply(Remove(kind="service", id=other))
    else:
        swarm.send(other, scaled(0) if fate == "off" else container(image="bad"))
        swarm.pass_seconds(1)
        end_all(swarm, other, 1)
    swarm.send(app, lambda spec: container(image="bad")(replace(spec, labels={})))
    swarm.pass_seconds(1)
    swarm.finish(swarm.running(app)[0])
    swarm.pass_seconds(1)
    if action == "pause":
        swarm.go_back(app)
    swarm.pass_seconds(60)
    assert swarm.images(app) == ["old"]
    swarm.send(app, scaled(2))
    swarm.finish(swarm.running(app)[0])
    swarm.pass_seconds(60)
    assert swarm.images(app) == ["old", "old"]


def test_a_restored_job_does_not_wait_for_a_removed_service():
    swarm = ReleasingSwarm()
    db, job = swarm.launch(service_spec("db")), swarm.launch(replace(job_spec(1), labels={LABEL: "db"}))
    end_all(swarm, job)
    swarm.apply(Remove(kind="service", id=db))
    release(swarm, [job])
    assert not swarm.running(job)
    swarm.go_back(job)
    swarm.pass_seconds(1)
    assert swarm.running(job)


def test_a_migration_waits_for_the_database_behind_its_dependency():
    swarm, _ = starting_database()
    report_started(swarm, create(swarm, dependent("db:started", "pool")), TaskState.RUNNING)
    (task,) = swarm.wanted(create(swarm, dependent("pool:started", restart_policy=ONCE)))
    assert task.status.err.startswith("waits for service db to become healthy")


def test_a_task_that_runs_once_follows_a_completed_migration_at_once():
    swarm, *_ = migrated()
    assert swarm.running(create(swarm, dependent("migrate:completed", "seed", restart_policy=ONCE)))
