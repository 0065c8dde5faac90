"""A node that is down holds nothing up, keeps its tasks if it returns in time, and causes no failures."""

from __future__ import annotations

import pytest

from shoal.api.views.service import service_status
from shoal.errors import InvalidArgument
from shoal.manager.control.networks import TasksRemain, plan_network_removal
from shoal.model.actions import Create, PatchTask, Remove
from shoal.model.base import replace
from shoal.model.objects import Network, TaskStatus
from shoal.model.specs import ClusterSpec, NetworkAttachmentConfig, NetworkSpec, Placement, RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState, UpdateState
from tests.doubles.swarm import SECOND, PureSwarm, job_spec, service_spec
from tests.unit.core.schedule.test_data import set_cluster


def started(spec, nodes=2):
    swarm = PureSwarm(nodes)
    id_ = swarm.create(spec)
    swarm.settle()
    return swarm, id_


def with_grace(spec, seconds):
    container = replace(spec.task_template.container_spec, stop_grace_period=seconds * SECOND)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


@pytest.mark.parametrize("spec", [service_spec(), job_spec(1)], ids=["service", "job"])
@pytest.mark.parametrize("obstacle", ["pinned", "slow start", "delay"])
def test_a_node_that_returns_before_a_replacement_runs_keeps_its_task(spec, obstacle) -> None:
    if obstacle == "pinned":
        spec = replace(
            spec, task_template=replace(spec.task_template, placement=Placement(constraints=("node.id==n1",)))
        )
    swarm, id_ = started(spec)
    old = swarm.running(id_)
    if obstacle == "slow start":
        swarm.silent.add("n2")
    if obstacle == "delay":
        set_cluster(swarm, spec=ClusterSpec(labels={"shoal.failover-delay": "1m"}))
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(59)
    assert len(swarm.wanted(id_)) == 2
    swarm.set_state("n1", NodeState.READY)
    swarm.decide(("scheduler", "orchestrator"))
    swarm.silent.clear()
    swarm.settle()
    assert [(task.id, task.is_wanted) for task in swarm.tasks(id_)] == [(old[0].id, True)]


def test_tasks_move_when_the_delay_is_over() -> None:
    swarm, id_ = started(service_spec())
    set_cluster(swarm, spec=ClusterSpec(labels={"shoal.failover-delay": "1m"}))
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(59)
    assert "waits for node n1, which is down" in swarm.wanted(id_)[-1].status.err
    swarm.pass_seconds(2)
    assert [task.node_id for task in swarm.wanted(id_)] == ["n2"]


def test_a_global_task_on_a_lost_node_is_not_counted() -> None:
    swarm, id_ = started(service_spec(replicas=None), 3)
    counts = service_status(swarm.service(id_), tuple(swarm.tasks(id_)), frozenset({"n1"}))
    assert (counts["RunningTasks"], counts["DesiredTasks"]) == (2, 2)


def test_a_long_grace_period_is_honoured() -> None:
    swarm, id_ = started(with_grace(service_spec(), 3600))
    swarm.silent.add("n1")
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.pass_seconds(3600)
    assert not swarm.running(id_)
    swarm.silent.clear()
    swarm.pass_seconds(0)
    assert len(swarm.running(id_)) == 1


def drain(swarm, task):
    swarm.set_availability(task.node_id, Availability.DRAIN)
    swarm.settle()
    swarm.set_availability(task.node_id, Availability.ACTIVE)


def lose(swarm, task):
    swarm.set_state(task.node_id, NodeState.DOWN)
    swarm.settle()
    swarm.set_state(task.node_id, NodeState.READY)


def reboot(swarm, task):
    swarm.apply(PatchTask(id=task.id, status=TaskStatus(state=TaskState.FAILED, interrupted=True)))


@pytest.mark.parametrize("fault", [drain, lose, reboot])
def test_only_own_failures_use_up_attempts_and_none_is_forgotten(fault) -> None:
    swarm, id_ = started(service_spec(restart_policy=RestartPolicy(condition="on-failure", max_attempts=2)))
    for _ in range(3):
        for _ in range(6):
            (task,) = swarm.running(id_)
            fault(swarm, task)
            swarm.settle()
        swarm.finish(swarm.running(id_)[0])
        swarm.settle()
    assert not swarm.wanted(id_)


def test_stand_ins_that_keep_failing_use_up_the_attempts() -> None:
    swarm, id_ = started(service_spec(restart_policy=RestartPolicy(max_attempts=2)))
    swarm.bad_images.add("busybox")
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    assert len(swarm.tasks(id_, TaskState.REJECTED)) == 3


@pytest.mark.parametrize("history_limit", [0, 5])
def test_a_task_that_always_fails_on_one_node_is_tried_on_another(history_limit) -> None:
    swarm, id_ = started(service_spec(replicas=2))
    swarm.limit_history(history_limit)
    for _ in range(5):
        swarm.finish(next(task for task in swarm.running(id_) if task.node_id == "n2"))
        swarm.settle()
    assert [task.node_id for task in swarm.running(id_)] == ["n1", "n1"]


@pytest.mark.parametrize("replicas", [2, None])
@pytest.mark.parametrize("during_update", [False, True])
def test_a_crashed_task_is_replaced_although_its_dependency_is_away(replicas, during_update) -> None:
    swarm, db = started(service_spec("db"))
    web = swarm.create(replace(service_spec("web", replicas), labels={"shoal.depends-on": "db"}))
    swarm.settle()
    swarm.scale(db, 0)
    swarm.settle()
    if during_update:
        swarm.set_image(web, "busybox:2")
    for _ in range(2):
        swarm.pass_seconds(30)
        swarm.finish(swarm.running(web)[0])
    swarm.pass_seconds(30)
    # the new release still waits
    assert [task.spec_version for task in swarm.running(web)] == [1, 1]
    swarm.scale(db, 1)
    swarm.settle()
    assert [task.spec_version for task in swarm.running(web)] == [swarm.service(web).spec_version] * 2


def test_the_deadline_of_an_update_is_kept_while_its_dependency_is_away() -> None:
    pinned = Placement(constraints=("node.id==n1",))
    swarm, _ = started(service_spec("db", placement=pinned))
    web = swarm.create(replace(service_spec("web", 2, placement=pinned), labels={"shoal.depends-on": "db"}))
    swarm.settle()
    swarm.silent.add("n1")
    swarm.set_image(web, "busybox:2")
    swarm.pass_seconds(1)
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(1)
    assert swarm.update_state(web) == "updating"
    actions, wakes = swarm.plan("orchestrator")
    assert not actions
    assert wakes


def test_a_rollback_ends_although_its_dependency_is_gone_and_no_node_can_run_it() -> None:
    swarm, db = started(service_spec("db"))
    spec = service_spec("web", 2, placement=Placement(constraints=("node.id==n1",)))
    web = swarm.create(replace(spec, labels={"shoal.depends-on": "db"}))
    swarm.settle()
    swarm.set_image(web, "busybox:2")
    swarm.settle()
    swarm.roll_back(web)
    swarm.apply(Remove(kind="service", id=db))
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.pass_seconds(3600)
    assert swarm.update_state(web) == "rollback_paused"


def test_an_update_ends_although_its_dependency_is_gone_and_the_old_release_is_rejected() -> None:
    swarm, db = started(service_spec("db"))
    labels = {"shoal.depends-on": "db", "shoal.update.progress-deadline": "40s"}
    web = swarm.create(replace(service_spec("web", 3, "old"), labels=labels))
    swarm.settle()
    swarm.set_image(web, "new")
    swarm.pass_seconds(1)
    swarm.apply(Remove(kind="service", id=db))
    swarm.bad_images.add("old")
    swarm.finish(next(task for task in swarm.running(web) if task.spec_version == 1))
    swarm.pass_seconds(60)
    assert swarm.update_state(web) == "paused"


def test_a_task_that_never_got_a_node_ends() -> None:
    swarm, id_ = started(service_spec(placement=Placement(constraints=("node.id==none",))))
    swarm.set_image(id_, "busybox:2")
    swarm.pass_seconds(1)
    assert [task.status.state for task in swarm.tasks(id_)] == [TaskState.SHUTDOWN, TaskState.PENDING]


@pytest.mark.parametrize("replicas", [2, None])
def test_a_network_waits_for_slow_tasks_but_not_for_lost_nodes(replicas) -> None:
    swarm = PureSwarm(2)
    network = Network(
        id="net",
        spec=NetworkSpec(name="net", driver="overlay"),
        subnets=("10.1.0.0/24",),
        gateways=("10.1.0.1",),
        vni=5,
    )
    swarm.apply(Create(object=network))
    id_ = swarm.create(
        with_grace(service_spec("web", replicas, networks=(NetworkAttachmentConfig(target="net"),)), 600)
    )
    swarm.settle()
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    with pytest.raises(InvalidArgument, match="in use by service web"):
        plan_network_removal(swarm.view, network, swarm.now_ns)
    swarm.apply(Remove(kind="service", id=id_))
    with pytest.raises(TasksRemain) as remaining:
        plan_network_removal(swarm.view, network, swarm.now_ns)
    assert remaining.value.stop_seconds >= 600
    swarm.settle()
    swarm.apply(*plan_network_removal(swarm.view, network, swarm.now_ns))
    swarm.settle()
    assert not swarm.tasks(id_)


def test_a_rollback_keeps_the_old_task_while_its_successor_waits_for_a_lost_node():
    config = UpdateConfig(order="start-first")
    swarm, id_ = started(replace(service_spec("web", 1), update_config=config, rollback_config=config))
    set_cluster(swarm, spec=ClusterSpec(labels={"shoal.failover-delay": "1m"}))
    swarm.set_image(id_, "new")
    swarm.settle()
    (old,) = swarm.running(id_)
    swarm.roll_back(id_)
    while swarm.decide():
        pass
    (lost,) = {task.node_id for task in swarm.wanted(id_)} - {old.node_id}
    swarm.set_state(lost, NodeState.DOWN)
    for _ in swarm.rounds():
        assert swarm.running(id_)
    assert swarm.update_state(id_) == UpdateState.ROLLBACK_COMPLETED
