"""Which volumes move together, what refuses a move, and where tasks go in each of its phases."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.volume_listing import list_volumes
from shoal.core.data.volumes.damage import plan_acceptance
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.moves import requests, steps
from shoal.core.data.volumes.moves.obstacles import late_obstacle, reason_to_wait
from shoal.core.data.volumes.moves.outcome import awaited_start, restart_error
from shoal.core.data.volumes.moves.placement import arriving_services
from shoal.core.tasks.silent_nodes import NODE_SILENCES, NodeSilence
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.actions import Create, PatchNode, Remove
from shoal.model.base import replace
from shoal.model.objects import AttachedContainer, NodeStatus, Task, TaskStatus
from shoal.model.specs import Placement, ResourceRequirements, Resources, RestartPolicy
from shoal.model.states import Availability, NodeState, TaskState
from shoal.model.volumes.calls import FoundVolume
from shoal.model.volumes.moves import MOVES, Phase
from tests.doubles.releasing import container, labelled
from tests.doubles.swarm import job_spec, service_spec
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of

PER_SLOT = "data-{{.Task.Slot}}"
ON_N1 = Placement(constraints=("node.id==n1",))


def test_a_task_waits_during_the_last_pass_and_then_has_a_new_home() -> None:
    swarm = DataSwarm(spec_of(labels={"backup.repository": "backups"}, restart_policy=RestartPolicy(condition="none")))
    move = swarm.begin("n2")
    swarm.settle()
    assert swarm.places() == ["n1"]
    swarm.stop(move)
    assert swarm.reasons() == ["waits while volume data moves to node n2"]
    assert not steps.plan_stop(swarm.view, swarm.current(move), swarm.new_id, swarm.now_ns)
    assert not steps.tasks_to_await(swarm.view, move)
    assert awaited_start(swarm.view, move) == "db.1"
    swarm.complete(move)
    assert swarm.places() == ["n2"]
    assert not swarm.running("s-db")[0].data_notice
    assert not awaited_start(swarm.view, move)


@pytest.mark.parametrize("is_tidy", [False, True])
def test_the_new_home_outlasts_updates_and_the_service(is_tidy: bool) -> None:
    swarm = DataSwarm(spec_of())
    swarm.stop(move := swarm.begin("n2"))
    swarm.complete(move)
    if is_tidy:
        swarm.tidy(move)
    swarm.set_image("s-db", "busybox:2")
    swarm.settle()
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.settle()
    swarm.create(spec_of("renamed"))
    swarm.settle()
    assert swarm.places("renamed") == ["n2"]
    assert not data_findings(swarm.view)


@pytest.mark.parametrize("labels", [{}, {"stateful": "false"}])
@pytest.mark.parametrize("availability", list(Availability))
def test_after_a_failure_the_task_returns_although_the_target_has_a_copy(labels, availability) -> None:
    swarm = DataSwarm(spec_of(labels=labels))
    swarm.stop(move := swarm.begin("n2"))
    swarm.list_volumes("n2", add=["data"])
    if not labels or availability != Availability.DRAIN:
        swarm.set_availability("n1", availability)
    swarm.fail(move)
    assert swarm.places() == ["n1"]


def test_a_new_user_of_the_volume_does_not_start_on_the_spare_copy() -> None:
    swarm = DataSwarm()
    swarm.list_volumes("n2", add=["data"])
    move = swarm.begin("n1")
    swarm.list_volumes("n1", add=["data"])
    swarm.fail(move)
    swarm.create(spec_of())
    swarm.settle()
    assert swarm.places() == ["n2"]


def test_a_task_that_ends_during_the_copy_restarts_at_the_source_even_if_it_is_not_stateful() -> None:
    swarm = DataSwarm(spec_of(labels={"stateful": "false"}))
    swarm.begin("n2")
    swarm.set_availability("n1", Availability.PAUSE)
    swarm.finish(swarm.running("s-db")[0])
    swarm.settle()
    assert "waits for node n1" in swarm.reasons()[0]


def test_writers_readers_and_their_other_volumes_move_together() -> None:
    reader = spec_of("reader", mount("data", read_only=True), placement=ON_N1)
    swarm = DataSwarm(spec_of("db", "data", "wal"), spec_of("archiver", "wal", "tapes"), reader)
    swarm.update("s-reader", lambda spec: replace(spec, task_template=replace(spec.task_template, placement=None)))
    swarm.create(spec_of("other", "other", placement=ON_N1))
    swarm.create(spec_of("agent", "logs", replicas=None))
    swarm.settle()
    move = swarm.begin("n3")
    assert move.volumes == ("data", "tapes", "wal")
    assert [each.spec.name for each in arriving_services(swarm.view, "n3")] == [name for name, _ in move.slots]
    assert not list(arriving_services(swarm.view, "n2"))
    swarm.carry_out(move)
    assert [swarm.places(name) for name in ("db", "archiver", "reader", "other")] == [["n3"]] * 3 + [["n1"]]


def test_only_the_replica_on_the_source_is_held() -> None:
    swarm = DataSwarm(spec_of(replicas=2, labels={"stateful": "true"}))
    with pytest.raises(InvalidArgument, match="nodes n1, n2 each have a volume data: choose one with --from"):
        requests.source_of(swarm.view, "data")
    with pytest.raises(NotFound, match="--from: node n3 has no volume data"):
        requests.source_of(swarm.view, "data", swarm.node("n3"))
    source = requests.source_of(swarm.view, "data", swarm.node("n1"))
    swarm.stop(swarm.put(requests.new_move(swarm.view, "m", "data", source, swarm.node("n3"), swarm.now_ns)))
    swarm.finish(swarm.running("s-db")[0])
    swarm.settle()
    assert swarm.places() == ["n2"]


def test_the_data_of_a_service_without_tasks_moves() -> None:
    swarm = DataSwarm(spec_of())
    swarm.scale("s-db", 0)
    swarm.settle()
    swarm.carry_out(swarm.begin("n3"))
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.carry_out(swarm.begin("n2"))
    assert len(MOVES.all(swarm.view)) == 1
    swarm.create(spec_of())
    swarm.settle()
    assert swarm.places() == ["n2"]


def too_large():
    return spec_of(resources=ResourceRequirements(reservations=Resources(nano_cpus=3_000_000_000)))


REFUSALS = {
    "is on node n2 already": (spec_of(), lambda swarm: swarm.carry_out(swarm.begin("n2"))),
    "node n1 is down": (spec_of(), lambda swarm: swarm.set_state("n1", NodeState.DOWN)),
    "node n2 is not connected": (spec_of(), lambda swarm: swarm.set_state("n2", NodeState.UNKNOWN)),
    "node n2 has more than 2000 volumes": (spec_of(), lambda swarm: swarm.change_node("n2", volumes=None)),
    "on n2: docker volume rm data": (spec_of(), lambda swarm: swarm.list_volumes("n2", add=["data"])),
    "not available for new tasks": (spec_of(), lambda swarm: swarm.set_availability("n2", Availability.PAUSE)),
    r"service db \(scheduling constraints not satisfied\)": (spec_of(placement=ON_N1), lambda _: None),
    "insufficient resources": (too_large(), lambda swarm: swarm.create(replace(too_large(), name="twin"))),
    "also writes to directory /srv": (spec_of("db", "data", "/srv"), lambda _: None),
    "is being moved: wait": (spec_of(), lambda swarm: swarm.begin("n3")),
    "node n2 has yet to tidy up": (spec_of(), lambda swarm: swarm.fail(swarm.begin("n2"))),
}


@pytest.mark.parametrize("text", REFUSALS)
def test_refusals(text: str) -> None:
    spec, prepare = REFUSALS[text]
    swarm = DataSwarm(spec)
    prepare(swarm)
    if text == "insufficient resources":
        swarm.update("s-twin", container(mounts=()))
        swarm.settle()
    with pytest.raises(Conflict, match=text):
        swarm.begin("n2")


def test_a_global_service_keeps_a_volume_on_its_node() -> None:
    swarm = DataSwarm(spec_of(), spec_of("agent", replicas=None, placement=ON_N1))
    attached = AttachedContainer(container_id="c", name="c")
    status = TaskStatus(state=TaskState.RUNNING)
    swarm.apply(
        Create(object=Task(id="a", service_id="", spec_version=0, node_id="n1", status=status, container=attached))
    )
    with pytest.raises(Conflict, match="the global service agent uses the volume"):
        swarm.begin("n2")
    with pytest.raises(NotFound, match="no node has the data of a volume other"):
        swarm.begin("n2", "other")


def test_what_changes_during_the_copy_is_noticed_before_the_stop() -> None:
    swarm = DataSwarm(spec_of())
    move = swarm.begin("n2")
    assert not late_obstacle(swarm.view, move, swarm.now_ns)
    swarm.update("s-db", container(mounts=(mount("data"), mount("wal"))))
    swarm.decide()
    assert reason_to_wait(swarm.view, move.volumes, "n1") == "service db is being updated"
    swarm.settle()
    assert not reason_to_wait(swarm.view, move.volumes, "n1")
    assert "has got the volume wal meanwhile" in late_obstacle(swarm.view, move, swarm.now_ns)


def test_a_job_is_waited_for_or_else_run_again() -> None:
    swarm = DataSwarm(spec_of(), container(mounts=(mount("data"),))(job_spec(1)))
    move = swarm.begin("n2")
    assert reason_to_wait(swarm.view, move.volumes, "n1") == "job job is running"
    swarm.carry_out(move)
    assert [(task.node_id, task.desired_state) for task in swarm.wanted("s-job")] == [("n2", TaskState.COMPLETE)]


def test_a_task_that_is_never_restarted_is_waited_for_and_gets_no_successor() -> None:
    swarm = DataSwarm(spec_of(restart_policy=RestartPolicy(condition="none")))
    assert "give it a restart policy" in reason_to_wait(swarm.view, ("data",), "n1")
    swarm.list_volumes("n3", add=["data"])
    with pytest.raises(Conflict, match="when it has ended"):
        plan_acceptance(swarm.view, "data", swarm.node("n3"), swarm.new_id, swarm.now_ns)
    swarm.carry_out(swarm.begin("n2"))
    assert not swarm.places()


def test_a_scheduled_run_is_waited_for_like_a_job() -> None:
    scheduled = labelled(**{"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"})
    report = scheduled(service_spec("report", restart_policy=RestartPolicy(condition="none")))
    swarm = DataSwarm(container(mounts=(mount("data"),))(report))
    assert reason_to_wait(swarm.view, ("data",), "n1") == "job report is running"
    swarm.finish(*swarm.running("s-report"), 0)
    assert not reason_to_wait(swarm.view, ("data",), "n1")


def test_members_are_away_one_at_a_time() -> None:
    swarm = DataSwarm(spec_of("db", PER_SLOT, replicas=2))
    move = swarm.begin("n3", "data-1")
    swarm.apply(*steps.plan_stop(swarm.view, move, swarm.new_id, swarm.now_ns))
    assert not reason_to_wait(swarm.view, ("data-1",), "n1")
    assert reason_to_wait(swarm.view, ("data-2",), "n2") == "slot 1 of service db is starting"


def test_a_slot_in_an_update_gets_one_successor() -> None:
    swarm = DataSwarm(spec_of())
    move = swarm.begin("n2")
    swarm.set_image("s-db", "busybox:2")
    swarm.decide(["orchestrator"])
    swarm.carry_out(move)
    assert [(task.node_id, task.spec_version) for task in swarm.wanted("s-db")] == [("n2", 2)]


def test_a_move_ends_with_a_lost_node_or_by_request() -> None:
    swarm = DataSwarm(spec_of())
    move = swarm.begin("n2")
    assert not steps.lost_node(swarm.view, move)
    swarm.set_state("n2", NodeState.DOWN)
    swarm.apply(NODE_SILENCES.put(swarm.view, "n2", NodeSilence(is_lost=True)))
    assert steps.lost_node(swarm.view, move) == "node n2 is down"
    swarm.remove_node("n2")
    assert steps.lost_node(swarm.view, move) == "node n2 was removed from the swarm"
    assert not late_obstacle(swarm.view, move, swarm.now_ns)
    swarm.apply(*steps.plan_cancellation(swarm.view, move, swarm.now_ns))
    assert swarm.current(move).phase == Phase.FAILED
    with pytest.raises(Conflict, match="too late"):
        steps.plan_cancellation(swarm.view, swarm.current(move), swarm.now_ns)


def test_a_task_that_does_not_start_after_its_move_is_reported() -> None:
    swarm = DataSwarm(spec_of())
    swarm.stop(move := swarm.begin("n2"))
    assert not restart_error(swarm.view, swarm.current(move))
    swarm.bad_images.add("busybox")
    swarm.list_volumes("n2", add=["data"])
    swarm.apply(*steps.plan_completion(swarm.view, swarm.current(move), swarm.node("n2"), swarm.now_ns))
    assert not restart_error(swarm.view, swarm.current(move))
    swarm.pass_seconds(1)
    assert restart_error(swarm.view, swarm.current(move)).startswith("db.1 doesn't run")


def rows(swarm: DataSwarm, surveys=None) -> list[tuple]:
    found = list_volumes(swarm.view, surveys or {})
    return [(each.name, each.node_id, each.size_bytes, each.services, each.is_outdated, each.note) for each in found]


def test_the_list_tells_the_data_from_outdated_copies() -> None:
    swarm = DataSwarm(spec_of(labels={"stateful": "false"}))
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.settle()
    swarm.apply(PatchNode(id="n1", status=NodeStatus(state=NodeState.DOWN)))
    swarm.begin("n3")
    surveys = {"n2": [FoundVolume(name="data", size_bytes=7), FoundVolume(name="data", size_bytes=5, kept_until_ns=9)]}
    assert rows(swarm, surveys) == [
        ("data", "n2", 7, ("db",), False, "moving to n3"),
        ("data", "n1", None, (), True, "node is down"),
        ("data", "n2", 5, (), True, ""),
    ]
