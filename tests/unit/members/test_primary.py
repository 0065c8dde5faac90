"""Readiness, and which task the name of a service leads to."""

from __future__ import annotations

from shoal.api.container_lookup import first_running_task
from shoal.core.dispatch.traffic import surely_serves_outside, traffic_of
from shoal.core.orchestrate.slots import age_key
from shoal.core.tasks.checks import after_primary_check, after_ready_check
from shoal.model.base import replace
from shoal.model.objects import TaskStatus
from tests.unit.members.swarm import DB, MemberSwarm


def served(swarm):
    swarm.decide()
    return [each.task.slot for each in traffic_of(swarm.view, DB) if each.serves]


def test_three_failures_make_a_task_unready_and_end_its_claim():
    status = after_primary_check(TaskStatus(), 0, 7)
    assert after_primary_check(after_ready_check(status, 1, 2), 0, 8) == status
    unready = after_primary_check(after_ready_check(status, None, 3), 0, 9)
    assert (bool(unready.unready_because), unready.primary_claim) == (True, 0)
    assert after_ready_check(unready, 0, 0) == after_primary_check(status, 1, 9) == TaskStatus()


def test_an_unready_task_runs_on_without_traffic_and_is_reported():
    swarm = MemberSwarm(ready="true")
    swarm.report(2, unready_because="lagging")
    assert (served(swarm), len(swarm.running(DB))) == ([1, 3], 3)
    assert swarm.findings("replicas") == ["service db runs 2 of 3 tasks: lagging"]


def test_the_newest_claim_wins_and_a_returning_primary_is_not_believed():
    swarm = MemberSwarm(primary="true")
    assert (served(swarm), len(swarm.findings("primary"))) == ([], 1)
    swarm.report(1, primary_claim=9)
    swarm.lose("n1")
    assert served(swarm) == [1]
    swarm.report(2, primary_claim=5)
    swarm.bring_back("n1")
    assert (served(swarm), swarm.findings("primary")) == ([2], [])
    swarm.report(2, primary_claim=0)
    assert served(swarm) == []
    swarm.pass_seconds(10)
    assert served(swarm) == [1]


def test_the_primary_is_updated_last_and_the_update_fails_without_a_new_one():
    swarm = MemberSwarm(primary="true")
    swarm.report(3, primary_claim=1)
    swarm.set_image(DB, "next")
    swarm.settle()
    assert [task.slot for task in sorted(swarm.running(DB), key=age_key)] == [2, 1, 3]
    assert swarm.update_state(DB) == "paused"
    assert "no task passes the check in shoal.primary" in swarm.service(DB).update_status.message


def test_tasks_from_before_the_label_serve_until_there_is_a_primary():
    swarm = MemberSwarm()
    swarm.update(DB, lambda spec: replace(spec, labels=spec.labels | {"shoal.primary": "true"}))
    swarm.pass_seconds(1)
    assert served(swarm) == [1, 2]
    swarm.report(3, primary_claim=1)
    assert served(swarm) == [3]


def test_commands_that_name_the_service_reach_its_primary():
    swarm = MemberSwarm(primary="true")
    assert first_running_task(swarm.view, swarm.service(DB)).slot == 1
    swarm.report(2, primary_claim=1)
    assert first_running_task(swarm.view, swarm.service(DB)).slot == 2


def test_standbys_do_not_serve_outside_the_primarys_node():
    swarm = MemberSwarm(primary="true")
    swarm.report(1, primary_claim=9)
    assert served(swarm) == [1]
    assert not surely_serves_outside(swarm.view, swarm.view.service(DB), {"n1"})
