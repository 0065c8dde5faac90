"""A slot stays with its data, waits for it if it is stateful, and says so if it has left it."""

from __future__ import annotations

import pytest

from shoal.api.views.task import shown_texts
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.overlap import overlap_warning
from shoal.core.data.volumes.records import plan_volume_list
from shoal.core.services.data_sources import reported_volumes, sources_of
from shoal.core.status.doctor.finding_lines import as_check
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument
from shoal.model.actions import PatchNode, PatchTask, Remove, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.volume import Volume
from shoal.model.objects import TaskStatus
from shoal.model.specs import (
    ClusterSpec,
    EndpointSpec,
    Placement,
    PortConfig,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    UpdateConfig,
)
from shoal.model.states import Availability, NodeState, TaskCause, TaskState
from shoal.model.volumes.records import DATA_RECORDS
from tests.doubles.swarm import BAD_IMAGE, PureSwarm, job_spec, service_spec

VOLUME = Mount(type="volume", source="data", target="/data")
BIND = Mount(type="bind", source="/srv/data", target="/data")
PER_SLOT = replace(VOLUME, source="data-{{.Task.Slot}}")


def with_options(name: str = "", **options: str) -> Mount:
    return replace(VOLUME, volume_options=VolumeOptions(driver_config=Driver(name=name, options=options)))


def mounting(spec, *mounts):
    container = replace(spec.task_template.container_spec, mounts=mounts)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def db(mount=VOLUME, replicas=1, name="db", stateful=None, **template):
    labels = {} if stateful is None else {"shoal.stateful": str(stateful).lower()}
    return replace(mounting(service_spec(name, replicas, **template), mount), labels=labels)


def set_cluster(swarm, **changes) -> None:
    swarm.apply(Replace(object=replace(swarm.view.cluster(), **changes)))


def report_volumes(swarm, node_id, *names) -> None:
    swarm.apply(*plan_volume_list(swarm.view, swarm.node(node_id), replace(swarm.node(node_id), volumes=names)))


def started(spec, new_swarm=True):
    """Start a service, and then make its nodes the busiest ones, so that load alone would send it away."""
    swarm = PureSwarm(3)
    set_cluster(swarm, stateful_by_default=new_swarm)
    id_ = swarm.create(spec)
    swarm.settle()
    swarm.create(service_spec("ballast", 3, placement=Placement(constraints=("node.id==n1",))))
    swarm.settle()
    assert nodes_of(swarm, id_)[1] == "n1"
    return swarm, id_


def nodes_of(swarm, id_):
    return {task.slot: task.node_id for task in swarm.running(id_) if task.node_id not in swarm.silent}


def waiting(swarm, id_):
    return [task.status.err for task in swarm.wanted(id_) if not task.node_id]


def findings(swarm):
    """Those about services. Replicas with separate copies also cause one about their volume."""
    found = (each for each in data_findings(swarm.view) if swarm.view.service_named(each.subject))
    return [(finding.level, finding.text) for finding in map(as_check, found)]


def update(swarm, id_):
    swarm.set_image(id_, f"busybox:{swarm.index}")


def crash(swarm, id_):
    for _ in range(7):
        swarm.finish(swarm.running(id_)[0])
        swarm.settle()


def bad_release_and_rollback(swarm, id_):
    swarm.set_image(id_, BAD_IMAGE)
    swarm.pass_seconds(60)
    swarm.roll_back(id_)


def scale_to_zero(swarm, id_):
    replicas = len(swarm.running(id_))
    swarm.scale(id_, 0)
    swarm.settle()
    assert not swarm.tasks(id_)
    swarm.scale(id_, replicas)


def remove_and_create(swarm, id_):
    spec = swarm.service(id_).spec
    swarm.apply(Remove(kind="service", id=id_))
    swarm.settle()
    assert not swarm.tasks(id_)
    swarm.create(spec)


def update_after_an_election(swarm, id_):
    swarm.set_state("n1", NodeState.UNKNOWN)
    update(swarm, id_)
    swarm.pass_seconds(10)
    swarm.set_state("n1", NodeState.READY)


def rebalance(swarm, id_):
    swarm.add_node("n4", 4)
    swarm.patch_service(id_, rebalancing=True)
    swarm.settle()
    assert not swarm.service(id_).rebalancing


ALL_OF_A_NODE = ResourceRequirements(reservations=Resources(nano_cpus=4_000_000_000))
HOST_PORT = EndpointSpec(ports=(PortConfig(target_port=1, published_port=1, publish_mode="host"),))
SERVICES = {
    "volume": db(),
    "bind": db(BIND),
    "bound volume": db(with_options(type="none", o="bind", device="/srv")),
    "per slot": db(PER_SLOT, 3),
    "shared name": db(VOLUME, 2),
    "crowded slots": db(PER_SLOT, 9),
    "no room for two": db(resources=ALL_OF_A_NODE),
    "one per node": db(placement=Placement(max_replicas=1)),
    "host port": replace(db(), endpoint_spec=HOST_PORT),
    "start-first": replace(db(resources=ALL_OF_A_NODE), update_config=UpdateConfig(parallelism=1, order="start-first")),
}
CHANGES = [
    update,
    crash,
    bad_release_and_rollback,
    scale_to_zero,
    remove_and_create,
    update_after_an_election,
    rebalance,
]


@pytest.mark.parametrize("new_swarm", [True, False])
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("kind", SERVICES)
def test_a_slot_returns_to_its_node(kind, change, new_swarm) -> None:
    swarm, id_ = started(SERVICES[kind], new_swarm)
    before = nodes_of(swarm, id_)
    change(swarm, id_)
    swarm.settle()
    assert nodes_of(swarm, id_) == before
    assert not any(task.data_notice for task in swarm.tasks(id_))


@pytest.mark.parametrize(
    "mount",
    [
        replace(VOLUME, read_only=True),
        replace(VOLUME, source=""),
        replace(VOLUME, source="data-{{.Task.ID}}"),
        replace(BIND, source="/var/run/docker.sock"),
        replace(BIND, source="/dev"),
        Mount(type="tmpfs", target="/data"),
        with_options(type="nfs", device=":/data"),
        with_options("rclone"),
    ],
)
def test_what_is_no_data_of_a_node(mount) -> None:
    assert sources_of(db(mount), "s", 1) == ()


def test_nodes_report_the_named_volumes_on_their_disks() -> None:
    anonymous = Volume(name="ab12", labels={"com.docker.volume.anonymous": ""})
    assert reported_volumes([Volume(name="nas", options={"type": "nfs"}), Volume(name="data"), anonymous]) == ("data",)


def lose(swarm):
    swarm.set_state("n1", NodeState.DOWN)
    return "is down", lambda: swarm.set_state("n1", NodeState.READY)


def drain(swarm):
    swarm.set_availability("n1", Availability.DRAIN)
    return "is drained", lambda: swarm.set_availability("n1", Availability.ACTIVE)


@pytest.mark.parametrize("fault", [lose, drain])
@pytest.mark.parametrize(
    ("spec", "new_swarm"),
    [(db(), True), (db(PER_SLOT, 3), True), (db(BIND, stateful=True), False), (db(VOLUME, 2, stateful=True), False)],
)
def test_a_stateful_task_waits_for_its_node(fault, spec, new_swarm) -> None:
    swarm, id_ = started(replace(spec, labels={**spec.labels, "shoal.stateful.on-drain": "wait"}), new_swarm)
    before = nodes_of(swarm, id_)
    obstacle, repair = fault(swarm)
    swarm.pass_seconds(86_400)
    (reason,) = waiting(swarm, id_)
    assert reason.startswith("waits for node n1")
    assert obstacle in reason
    assert "--label-add shoal.stateful=false db" in reason
    assert findings(swarm) == [("problem", reason.partition("; ")[0])]
    repair()
    swarm.settle()
    assert nodes_of(swarm, id_) == before
    assert len(swarm.wanted(id_)) == len(before)
    assert not findings(swarm)


@pytest.mark.parametrize(
    ("spec", "new_swarm", "labels"),
    [
        (db(), False, {}),
        (db(), True, {"shoal.stateful": "false"}),
        (db(stateful=False), True, {}),
        (db(BIND), True, {}),
        (db(VOLUME, 2), True, {}),
    ],
)
def test_other_tasks_move_after_a_while_and_say_where_their_data_is(spec, new_swarm, labels) -> None:
    swarm, id_ = started(spec, new_swarm)
    set_cluster(swarm, spec=ClusterSpec(labels=labels))
    swarm.settle()
    assert [level for level, _ in findings(swarm)] == ([] if spec.labels else ["note"])
    lose(swarm)
    swarm.pass_seconds(19)
    assert 1 not in nodes_of(swarm, id_)
    swarm.pass_seconds(2)
    moved = next(task for task in swarm.running(id_) if task.slot == 1)
    assert "the data is on node n1" in shown_texts(moved)[1]
    swarm.set_state("n1", NodeState.READY)
    swarm.settle()
    assert [text for level, text in findings(swarm) if level == "problem" and "is on node n1" in text]
    # it never changes between the copies
    for change in (update, scale_to_zero, remove_and_create):
        change(swarm, id_)
        swarm.settle()
        assert nodes_of(swarm, id_)[1] == moved.node_id
        assert not any(task.data_notice for task in swarm.wanted(id_))


def test_the_way_out_works() -> None:
    swarm, id_ = started(db())
    lose(swarm)
    swarm.settle()
    swarm.update(id_, lambda spec: replace(spec, labels={"shoal.stateful": "false"}))
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n2"}


def test_removing_the_node_lets_the_task_go() -> None:
    swarm, id_ = started(db())
    lose(swarm)
    swarm.settle()
    swarm.remove_node("n1")
    swarm.settle()
    assert "node n1, which was removed" in swarm.running(id_)[0].data_notice


def test_a_new_constraint_does_not_take_a_stateful_task_from_its_data() -> None:
    swarm, id_ = started(db())
    old = swarm.running(id_)
    swarm.update(id_, lambda _spec: db(placement=Placement(constraints=("node.id==n2",))))
    swarm.pass_seconds(60)
    assert swarm.running(id_) == old
    assert "constraints not satisfied" in waiting(swarm, id_)[0]


def test_a_stand_in_that_never_ran_leaves_the_data_where_it_was() -> None:
    swarm, id_ = started(db(), new_swarm=False)
    (old,) = swarm.running(id_)
    swarm.silent |= {"n2", "n3"}
    lose(swarm)
    swarm.pass_seconds(30)
    stand_in = swarm.wanted(id_)[-1]
    swarm.apply(PatchTask(id=stand_in.id, status=TaskStatus(state=TaskState.STARTING)))
    swarm.set_state("n1", NodeState.READY)
    swarm.decide()
    # its report crosses the decision
    swarm.apply(PatchTask(id=stand_in.id, status=TaskStatus(state=TaskState.RUNNING)))
    swarm.decide()
    swarm.silent.clear()
    swarm.settle()
    assert [task.id for task in swarm.wanted(id_)] == [old.id]
    remove_and_create(swarm, id_)
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n1"}


def test_an_update_goes_on_without_the_member_whose_node_is_down() -> None:
    swarm, id_ = started(db(PER_SLOT, 3))
    before = nodes_of(swarm, id_)
    lose(swarm)
    swarm.settle()
    swarm.set_image(id_, "busybox:2")
    swarm.pass_seconds(60)
    assert swarm.update_state(id_) == "completed"
    swarm.set_state("n1", NodeState.READY)
    swarm.settle()
    assert nodes_of(swarm, id_) == before
    assert {task.spec_version for task in swarm.running(id_)} == {2}


def test_an_update_that_can_run_nothing_is_not_completed() -> None:
    swarm, id_ = started(db())
    lose(swarm)
    swarm.settle()
    swarm.set_image(id_, "busybox:2")
    swarm.settle()
    assert swarm.update_state(id_) == "paused"


def test_a_new_task_waits_for_that_of_the_removed_service() -> None:
    swarm, id_ = started(db())
    swarm.silent.add("n1")
    swarm.apply(Remove(kind="service", id=id_))
    renamed = swarm.create(db(name="postgres"))
    swarm.pass_seconds(3600)
    assert "to stop" in waiting(swarm, renamed)[0]
    swarm.silent.clear()
    swarm.settle()
    assert nodes_of(swarm, renamed) == {1: "n1"}


def test_services_and_jobs_that_share_a_volume_share_a_node() -> None:
    swarm = PureSwarm(3)
    first, second = swarm.create(db()), swarm.create(db(name="reader"))
    swarm.settle()
    assert nodes_of(swarm, first) == nodes_of(swarm, second) == {1: "n1"}
    swarm.apply(Remove(kind="service", id=second))
    job = swarm.create(mounting(job_spec(1), VOLUME))
    swarm.settle()
    assert nodes_of(swarm, job) == {0: "n1"}
    swarm.finish(swarm.running(job)[0], 0)
    drain(swarm)
    swarm.settle()
    swarm.set_availability("n1", Availability.ACTIVE)
    update(swarm, job)
    swarm.settle()
    assert nodes_of(swarm, job)[0] == nodes_of(swarm, first)[1] != "n1"


def test_a_volume_of_the_same_name_on_another_node_does_not_attract_a_slot() -> None:
    swarm, id_ = started(db())
    other = swarm.create(db(name="other", placement=Placement(constraints=("node.id==n2",))))
    swarm.settle()
    for change in (update, remove_and_create):
        change(swarm, id_)
        swarm.settle()
        assert (nodes_of(swarm, id_), nodes_of(swarm, other)) == ({1: "n1"}, {1: "n2"})


def test_a_new_slot_goes_to_the_node_that_has_its_volume() -> None:
    swarm = PureSwarm(3)
    report_volumes(swarm, "n3", "data")
    id_ = swarm.create(db())
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n3"}


def test_a_volume_can_be_moved_by_hand() -> None:
    swarm, id_ = started(db())
    swarm.scale(id_, 0)
    swarm.settle()
    report_volumes(swarm, "n3", "data")
    report_volumes(swarm, "n1")
    swarm.scale(id_, 1)
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n3"}
    assert "no longer exists on node n1" in swarm.running(id_)[0].data_notice
    update(swarm, id_)
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n3"}
    assert not swarm.running(id_)[0].data_notice
    assert not findings(swarm)


def test_a_volume_on_a_server_ties_a_task_to_no_node() -> None:
    swarm = PureSwarm(2)
    set_cluster(swarm, stateful_by_default=True)
    report_volumes(swarm, "n1")
    id_ = swarm.create(db())
    swarm.settle()
    lose(swarm)
    swarm.pass_seconds(1)
    assert nodes_of(swarm, id_) == {1: "n2"}
    assert not swarm.running(id_)[0].data_notice


def test_a_host_that_joins_again_gets_its_task_back() -> None:
    swarm, id_ = started(db())
    swarm.add_node("again", 4)
    for node_id in ("n1", "again"):
        swarm.apply(PatchNode(id=node_id, description=replace(swarm.node(node_id).description, hostname="w1")))
        report_volumes(swarm, node_id, "data")
    lose(swarm)
    swarm.settle()
    assert [(task.node_id, task.data_notice) for task in swarm.running(id_)] == [("again", "")]
    assert not findings(swarm)


def test_tasks_from_before_an_upgrade_are_not_deleted_before_their_home_is_recorded() -> None:
    swarm, id_ = started(db())
    swarm.apply(Remove(kind="service", id=id_))
    swarm.apply(DATA_RECORDS.remove(swarm.view, "data"))
    while swarm.decide(("orchestrator", "reaper")) | swarm.work():
        pass
    swarm.settle()
    assert not swarm.tasks(id_)
    swarm.create(db())
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n1"}


def test_scaling_down_keeps_the_lowest_slots() -> None:
    swarm, id_ = started(db(PER_SLOT, 3, restart_policy=RestartPolicy(delay=60 * 10**9)))
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(1)
    swarm.scale(id_, 2)
    swarm.settle()
    assert sorted(nodes_of(swarm, id_)) == [1, 2]


def test_start_first_on_a_volume_gets_a_warning() -> None:
    view = PureSwarm().view
    assert "both will write" in overlap_warning(view, SERVICES["start-first"])
    assert not overlap_warning(view, db())
    assert not overlap_warning(view, replace(db(VOLUME, 3), update_config=UpdateConfig(order="start-first")))


def test_settings_of_the_swarm_are_checked_and_survive_partial_updates() -> None:
    current = ClusterSpec(labels={"shoal.stateful": "true", "shoal.failover-delay": "1m", "team": "a"})
    assert prepare_cluster(ClusterSpec(), current).labels == {"shoal.stateful": "true", "shoal.failover-delay": "1m"}
    assert prepare_cluster(ClusterSpec(labels={"shoal.failover-delay": ""}), current).labels == {
        "shoal.stateful": "true"
    }
    for label, value in (("shoal.stateful", "on"), ("shoal.failover-delay", "-1s"), ("shoal.failover-delay", "soon")):
        with pytest.raises(InvalidArgument, match=label):
            prepare_cluster(ClusterSpec(labels={label: value}), current)


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_stand_in_that_took_over_has_the_data_even_if_it_goes_before_that_is_recorded(is_removed) -> None:
    swarm, id_ = started(db(), new_swarm=False)
    swarm.silent |= {"n2", "n3"}
    lose(swarm)
    swarm.pass_seconds(30)
    stand_in = swarm.wanted(id_)[-1]
    swarm.apply(PatchTask(id=stand_in.id, status=TaskStatus(state=TaskState.RUNNING)))
    swarm.decide(["orchestrator"])
    swarm.set_state("n1", NodeState.READY)
    spec = swarm.service(id_).spec
    if is_removed:
        swarm.apply(Remove(kind="service", id=id_))
    else:
        swarm.scale(id_, 0)
    swarm.decide(["orchestrator"])
    swarm.silent.clear()
    swarm.settle()
    if is_removed:
        id_ = swarm.create(spec)
    else:
        swarm.scale(id_, 1)
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: stand_in.node_id}


def test_a_task_that_takes_over_its_predecessors_room_is_guarded_too() -> None:
    swarm, id_ = started(SERVICES["no room for two"])
    update(swarm, id_)
    swarm.settle()
    assert "data" in swarm.running(id_)[0].refused_damage


def test_a_task_that_does_not_wait_leaves_a_node_that_has_lost_its_folder() -> None:
    swarm, id_ = started(db(BIND))
    refusal = TaskStatus(state=TaskState.REJECTED, err="no such path", cause=TaskCause.MISSING_BIND_SOURCE)
    swarm.apply(PatchTask(id=swarm.running(id_)[0].id, status=refusal))
    swarm.settle()
    assert "the data is on node n1" in swarm.running(id_)[0].data_notice


def test_a_slot_that_comes_back_waits_for_its_last_task_to_stop() -> None:
    swarm, id_ = started(db())
    swarm.silent.add("n1")
    for replicas in (0, 1):
        swarm.scale(id_, replicas)
        swarm.pass_seconds(5)
    assert "to stop" in waiting(swarm, id_)[0]
