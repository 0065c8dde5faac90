"""Short outages add up, and one hanging replica is a failure."""

import pytest

from shoal.core.history.incidents import next_sightings, plan_incidents
from shoal.core.history.records import INCIDENTS
from shoal.core.status.bypassed_gateways import next_bypasses, routes_served_elsewhere
from shoal.core.status.notifications.ledger import ENTRIES
from shoal.lib.units import SECOND_NS
from shoal.model.monitoring import HANGING_TASK, Problem, RouteCount
from shoal.model.states import NodeState
from tests.doubles.releasing import forced
from tests.doubles.swarm import service_spec
from tests.unit.status.watched import WatchedSwarm, site


@pytest.mark.parametrize(
    ("break_seconds", "is_planned", "is_told"), [(10, False, True), (1900, False, False), (10, True, False)]
)
def test_short_outages_within_an_hour_add_up_unless_they_are_planned(break_seconds, is_planned, is_told) -> None:
    swarm, messages = WatchedSwarm(), []
    for _ in range(4):
        if is_planned:
            swarm.shut_down("n2")
        else:
            swarm.set_state("n2", NodeState.DOWN)
        messages += swarm.watch(25)
        swarm.set_state("n2", NodeState.READY)
        messages += swarm.watch(break_seconds)
    assert messages + swarm.watch(3700) == ["node n2 raised", "node n2 resolved"] * is_told
    assert not ENTRIES.all(swarm.view)


def test_a_hanging_task_is_one_finding_until_it_is_replaced() -> None:
    swarm = WatchedSwarm(site(replicas=3), service_spec("other"))
    task = swarm.running("s-web")[0]
    for node_id in ("n1", "n2"):
        swarm.report(node_id, Problem(kind=HANGING_TASK, about=task.id))
    assert swarm.watch(100) == ["route web raised"]
    assert f"requests to web.{task.slot} on {task.node_id} get no answer" in swarm.shown()
    swarm.send("s-web", forced)
    assert swarm.watch(100) == ["route web resolved"]


def test_the_incident_of_a_hanging_task_begins_when_the_first_gateway_noticed() -> None:
    swarm = WatchedSwarm(site(replicas=3))
    task, reported_at_ns = swarm.running("s-web")[0], swarm.now_ns
    for node_id, seconds in (("n1", 50), ("n2", 35)):
        swarm.report(node_id, Problem(kind=HANGING_TASK, about=task.id, lasted_ns=seconds * SECOND_NS))
    sightings = next_sightings(swarm.view, {}, swarm.findings(), reported_at_ns)
    swarm.apply(*plan_incidents(swarm.view, sightings, reported_at_ns + 10 * SECOND_NS))
    began_ns = [each.began_ns for each in INCIDENTS.all(swarm.view).values() if each.kind == "route"]
    assert began_ns == [reported_at_ns - 50 * SECOND_NS]


@pytest.mark.parametrize(
    ("answers", "forgotten_after_seconds"),
    [({"n2": 30}, 60), ({"n2": 1, "n3": 2}, 150), ({"n1": 1, "n2": 30}, None), ({}, None)],
    ids=["visitors have moved", "few visitors have moved", "the gateway has its own", "no visitors"],
)
def test_a_gateway_forgets_a_hanging_task_once_others_can_judge_it(answers, forgotten_after_seconds) -> None:
    swarm, bypasses, told = WatchedSwarm(site(replicas=3)), {}, {}
    swarm.report("n1", Problem(kind=HANGING_TASK, about=swarm.running("s-web")[0].id))
    counts = {node: [RouteCount(service_id="s-web", address="site", answered=each)] for node, each in answers.items()}
    for seconds in range(0, 600, 10):
        bypasses = next_bypasses(swarm.view, bypasses, counts, seconds)
        told.setdefault(routes_served_elsewhere(bypasses, "n1", seconds), seconds)
    assert told.get(("site",)) == forgotten_after_seconds
