"""Services that continue those of another swarm, with the leader's loops."""

from __future__ import annotations

import pytest

from shoal.api.views.service import service_status
from shoal.core.migrate.adoption import plan_adoption, preparation_of
from shoal.errors import InvalidArgument
from shoal.manager.control.service_plans import new_service
from shoal.manager.loops.cron import plan_runs
from shoal.model.actions import Remove, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.migrate import Adoption, GivenSlot, Preparation
from shoal.model.specs import EndpointSpec, Placement, PortConfig, ServiceSpec
from shoal.model.states import NodeState, TaskState
from tests.doubles.releasing import container
from tests.doubles.swarm import BAD_IMAGE, PureSwarm, job_spec, service_spec

VOLUME = Mount(type="volume", source="data-{{.Task.Slot}}", target="/data")
FOLDER = Mount(type="bind", source="/srv/data", target="/data")
CHOSEN = PortConfig(target_port=80)


def adopt(swarm: PureSwarm, spec: ServiceSpec, slots: dict[int, str] | None = None, **more) -> str:
    given = tuple(GivenSlot(slot=slot, node_id=node_id) for slot, node_id in (slots or {}).items())
    service = new_service(swarm.view, f"s-{spec.name}", spec, "", swarm.now_ns)
    swarm.apply(
        *plan_adoption(swarm.view, service, Adoption(spec=spec, slots=given, **more), swarm.new_id, swarm.now_ns)
    )
    swarm.settle()
    return service.id


def start(swarm: PureSwarm, id_: str) -> None:
    swarm.apply(Replace(object=replace(swarm.service(id_), awaits_start=False)))
    swarm.settle()


def places(swarm: PureSwarm, id_: str) -> dict[int, str]:
    return {task.slot: task.node_id for task in swarm.running(id_)}


def with_ports(*ports: PortConfig) -> ServiceSpec:
    return replace(service_spec(), endpoint_spec=EndpointSpec(ports=ports))


@pytest.mark.parametrize("replicas", [3, None])
def test_tasks_are_prepared_and_the_same_ones_start_later(replicas: int | None) -> None:
    swarm = PureSwarm(3)
    id_ = adopt(swarm, service_spec("web", replicas), await_start=True)
    swarm.pass_seconds(3600)
    prepared = [task.id for task in swarm.tasks(id_, TaskState.READY)]
    assert len(prepared) == len(swarm.tasks(id_)) == 3
    assert preparation_of(swarm.tasks(id_)) == Preparation(preparing=0, prepared=3, errors=())
    start(swarm, id_)
    assert [task.id for task in swarm.running(id_)] == prepared


def test_nothing_starts_a_waiting_service_but_it_catches_up_afterwards() -> None:
    swarm = PureSwarm(2)
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "* * * * *"}
    web = adopt(swarm, replace(service_spec("web", 1), labels=labels), await_start=True)
    agent = adopt(
        swarm, service_spec("agent", None, placement=Placement(constraints=("node.id!=n1",))), await_start=True
    )
    swarm.scale(web, 2)
    swarm.set_image(agent, "newer")
    swarm.add_node("n3", 3)
    swarm.pass_seconds(60)
    assert not swarm.running(web) + swarm.running(agent)
    assert not plan_runs(swarm.view, web, swarm.now_ns).actions
    start(swarm, web)
    start(swarm, agent)
    assert plan_runs(swarm.view, web, swarm.now_ns).actions
    assert len(swarm.running(web)) == 2
    assert [(task.node_id, task.spec_version) for task in sorted(swarm.running(agent), key=lambda t: t.node_id)] == [
        ("n2", 2),
        ("n3", 2),
    ]


def test_a_task_with_a_volume_only_gets_its_image_and_slots_keep_their_numbers_and_nodes() -> None:
    swarm = PureSwarm(3)
    swarm.silent.add("n2")
    id_ = adopt(swarm, container(mounts=(VOLUME,))(service_spec("db", 2)), {1: "n2", 5: "n2"}, await_start=True)
    assert preparation_of(swarm.tasks(id_)).preparing == 2
    swarm.silent.clear()
    swarm.settle()
    assert [(task.status.err, task.pulled) for task in swarm.tasks(id_, TaskState.PENDING)] == [
        ("waits until its service is started: its volumes may still be in use elsewhere", True)
    ] * 2
    assert preparation_of(swarm.tasks(id_)).preparing == 0
    start(swarm, id_)
    assert places(swarm, id_) == {1: "n2", 5: "n2"}


@pytest.mark.parametrize("mount", [VOLUME, FOLDER])
def test_a_slot_stays_with_its_data_even_if_its_first_task_never_runs(mount: Mount) -> None:
    swarm = PureSwarm(3)
    spec = container(mounts=(mount,))(service_spec("db", 1))
    for node_id in ("n1", "n3"):
        swarm.bad_images.add("busybox")
        id_ = adopt(swarm, spec, {1: node_id}, await_start=True)
        assert preparation_of(swarm.tasks(id_)).prepared == 0
        swarm.bad_images.clear()
        start(swarm, id_)
        assert places(swarm, id_) == {1: node_id}
        swarm.apply(Remove(kind="service", id=id_))
        swarm.settle()


def test_a_rejected_task_is_reported_and_one_without_a_node_is_not_waited_for() -> None:
    swarm = PureSwarm(1)
    broken = adopt(swarm, container(mounts=(VOLUME,))(service_spec("a", 1, BAD_IMAGE)), {1: "n1"}, await_start=True)
    assert preparation_of(swarm.tasks(broken)) == Preparation(preparing=0, prepared=0, errors=("No such image",))
    swarm.set_state("n1", NodeState.DOWN)
    assert preparation_of(swarm.tasks(adopt(swarm, service_spec("b"), await_start=True))).preparing == 0


def test_other_slots_are_filled_as_usual() -> None:
    swarm = PureSwarm(2)
    assert places(swarm, adopt(swarm, service_spec("web", 2), {2: "n1"})) == {1: "n2", 2: "n1"}


@pytest.mark.parametrize("at_once", [1, None])
def test_a_completed_job_runs_with_its_next_update_and_holds_nobody_up(at_once: int | None) -> None:
    swarm = PureSwarm(1)
    job = adopt(swarm, job_spec(at_once), completed=True, await_start=True)
    start(swarm, job)
    web = swarm.create(replace(service_spec(), labels={"shoal.depends-on": "job:completed,job:started"}))
    swarm.settle()
    assert (swarm.tasks(job), len(swarm.running(web))) == ([], 1)
    assert service_status(swarm.service(job), (), frozenset())["CompletedTasks"] == (at_once or 0)
    swarm.update(job, lambda spec: spec)
    swarm.settle()
    assert len(swarm.running(job)) == 1


def test_ports_keep_their_numbers_without_being_in_the_spec() -> None:
    swarm = PureSwarm(1)
    fixed, host = PortConfig(target_port=80, published_port=8080), PortConfig(target_port=81, publish_mode="host")
    allocated = (replace(CHOSEN, published_port=31000), fixed, replace(host, published_port=40000))
    id_ = adopt(swarm, with_ports(CHOSEN, fixed, host), ports=allocated)
    service = swarm.service(id_)
    assert [port.published_port for port in service.endpoint.ports] == [31000, 8080, 0]
    assert [port.published_port for port in service.spec.endpoint_spec.ports] == [0, 8080, 0]
    with pytest.raises(InvalidArgument, match="port '31000' is already in use"):
        adopt(swarm, replace(with_ports(CHOSEN), name="other"), ports=allocated[:1])


@pytest.mark.parametrize(
    ("spec", "more", "text"),
    [
        (service_spec("a", None), {"slots": {1: "n1"}}, "only a replicated service"),
        (service_spec(), {"slots": {0: "n1"}}, "from 1 on"),
        (service_spec(), {"slots": {1: "n1", 2: "n1"}}, "2 for 1 replicas"),
        (service_spec(), {"slots": {1: "n9"}}, 'no node "n9"'),
        (service_spec(), {"completed": True}, "only a job"),
        (with_ports(CHOSEN), {"ports": (replace(CHOSEN, published_port=80),)}, "write it into the spec"),
    ],
)
def test_refusals(spec: ServiceSpec, more: dict, text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        adopt(PureSwarm(1), spec, **more)


def test_a_number_in_the_spec_wins_over_the_one_that_the_port_had() -> None:
    swarm, fixed = PureSwarm(1), PortConfig(target_port=80, published_port=8080)
    id_ = adopt(swarm, with_ports(fixed), ports=(replace(fixed, published_port=9090),))
    assert [port.published_port for port in swarm.service(id_).endpoint.ports] == [8080]
