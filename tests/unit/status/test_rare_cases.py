"""Rare cases of planned work, of the loss of a host, and of findings that explain each other."""

from __future__ import annotations

from shoal.core.status.floating_address import choose_holder
from shoal.core.status.planned import has_planned_work
from shoal.core.status.releases import _with_cause
from shoal.core.status.summaries.explanations import explained
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.floating_address import AddressResponse
from shoal.model.states import TaskState
from tests.doubles.swarm import job_spec, service_spec
from tests.unit.members.test_host_failures import costs
from tests.unit.status.watched import WatchedSwarm
from tests.unit.volumes.swarm import spec_of


def needing(spec, name):
    return replace(spec, labels={"shoal.depends-on": name})


def without_tasks(swarm, name):
    return causes.NO_TASKS.about(swarm.view.service_named(name), running=0, wanted=1, why="", stopped="")


def test_a_server_that_starts_is_planned_work_and_a_job_is_not():
    swarm = WatchedSwarm()
    swarm.create(job_spec(1))
    assert not any(has_planned_work(swarm.view) for _ in swarm.rounds())
    swarm.create(service_spec("db"))
    next(True for _ in swarm.rounds() if swarm.tasks("s-db", TaskState.STARTING))
    assert has_planned_work(swarm.view)


def test_a_lost_replica_stops_its_dependents_also_through_a_job():
    database = spec_of("db", "data-{{.Task.Slot}}", replicas=2, labels={"stateful": "true"})
    job = needing(replace(job_spec(1), name="migrate"), "db")
    swarm = WatchedSwarm(database, job, needing(service_spec("web", 3), "migrate"))
    swarm.promote(3)
    task = swarm.running("s-db")[0]
    stops, _ = costs(swarm)[task.node_id]
    assert stops == {"db": f"its replica {task.slot} waits for its data", "web": "it depends on db"}


def test_without_a_holder_the_obstacle_is_that_of_the_best_node_that_responds():
    view = WatchedSwarm().view
    assert choose_holder(view, "", {"n1": None}).obstacle == "no node of this version responds"
    responses = {
        "n1": None,
        "n2": AddressResponse(id="r", obstacle="this"),
        "n3": AddressResponse(id="r", obstacle="that"),
    }
    assert choose_holder(view, "", responses).obstacle == "on node n2, this"


def test_of_two_services_that_need_each_other_one_explains_the_other():
    swarm = WatchedSwarm(needing(service_spec("a"), "b"), needing(service_spec("b"), "a"))
    first, second = explained(swarm.view, [without_tasks(swarm, "a"), without_tasks(swarm, "b")])
    assert (first.explained_by, second.explained_by) == (second.key, "")


def test_an_outage_offers_the_way_out_of_the_update_that_it_stalls():
    swarm = WatchedSwarm(service_spec("db"))
    outage = without_tasks(swarm, "db")
    stalled = causes.STALLED_UPDATE.about(swarm.view.service_named("db"), why="it waits")
    root, _ = explained(swarm.view, [outage, stalled])
    assert root.summary.steps == (*outage.steps, stalled.steps[-1])


def test_a_failed_release_says_the_error_of_its_task_once():
    assert _with_cause("paused: killed; see", "killed", "killed at 1 MiB") == "paused: killed at 1 MiB; see"
