"""Slots whose task ends, or whose node changes, in the middle of a job or an update."""

from __future__ import annotations

from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.objects import UpdateStatus
from shoal.model.specs import Placement, RestartPolicy
from shoal.model.states import NodeState, TaskState, UpdateState
from tests.doubles.swarm import PureSwarm, job_spec, service_spec
from tests.unit.core.orchestrate import test_jobs, test_update_rules


def test_a_global_job_waits_for_a_node_that_is_down() -> None:
    swarm, id_ = test_jobs.started(job_spec(None), nodes=2)
    before = swarm.wanted(id_)
    swarm.set_state("n2", NodeState.DOWN)
    swarm.pass_seconds(60)
    assert swarm.wanted(id_) == before


def test_a_global_job_gives_up_a_node_that_was_removed() -> None:
    swarm, id_ = test_jobs.started(job_spec(None), nodes=2)
    swarm.remove_node("n2")
    swarm.settle()
    assert [task.node_id for task in swarm.wanted(id_)] == ["n1"]


def test_a_global_job_stops_on_a_node_that_no_longer_meets_its_constraints() -> None:
    swarm, id_ = test_jobs.started(job_spec(None, placement=Placement(constraints=("node.labels.a!=1",))), nodes=2)
    swarm.set_labels("n2", a="1")
    swarm.settle()
    assert [task.node_id for task in swarm.tasks(id_, TaskState.RUNNING)] == ["n1"]


def test_a_slot_whose_task_was_stopped_without_a_successor_is_filled_again() -> None:
    swarm = PureSwarm()
    id_ = swarm.create(service_spec())
    swarm.settle()
    [stopped] = swarm.running(id_)
    swarm.apply(PatchTask(id=stopped.id, desired_state=TaskState.SHUTDOWN))
    swarm.settle()
    assert [(task.slot, task.id != stopped.id) for task in swarm.running(id_)] == [(1, True)]


def test_an_old_task_is_stopped_if_its_successor_has_finished_before_it_was_seen_running() -> None:
    spec = service_spec(restart_policy=RestartPolicy(condition="on-failure"))
    swarm, id_ = test_update_rules.started(spec, order="start-first")
    swarm.set_image(id_, "new")
    while len(swarm.running(id_)) < 2:
        swarm.round()
    swarm.finish(swarm.running(id_)[-1], 0)
    swarm.settle()
    assert [task.status.state for task in swarm.tasks(id_)] == [TaskState.SHUTDOWN, TaskState.COMPLETE]
    assert swarm.update_state(id_) == "completed"


def test_a_resumed_update_does_not_complete_while_a_slot_has_failed_for_good() -> None:
    spec = service_spec(restart_policy=RestartPolicy(condition="none"))
    swarm, id_ = test_update_rules.started(spec, monitor=60 * 10**9)
    swarm.set_image(id_, "new")
    swarm.pass_seconds(1)
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(1)
    assert swarm.update_state(id_) == "paused"
    swarm.update(id_, replace, UpdateStatus(state=UpdateState.UPDATING, started_at_ns=swarm.now_ns))
    swarm.settle()
    assert swarm.update_state(id_) == "paused"
