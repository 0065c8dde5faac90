"""Tasks of nodes that have become too small for their reservations."""

from __future__ import annotations

import pytest

from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.specs import GenericResource, ResourceRequirements, Resources, RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState
from tests.doubles.swarm import SECOND, PureSwarm, service_spec

GIB = 1 << 30


def resize(swarm: PureSwarm, node_id: str, memory: int = 8 * GIB, cpus: float = 4, gpus: tuple[str, ...] = ()) -> None:
    node = swarm.node(node_id)
    generic = tuple(GenericResource(named_resource_spec={"Kind": "gpu", "Value": name}) for name in gpus)
    resources = Resources(nano_cpus=int(cpus * 1e9), memory_bytes=memory, generic_resources=generic)
    swarm.apply(Replace(object=replace(node, description=replace(node.description, resources=resources))))
    swarm.settle()


def reserve(**amounts: object) -> ResourceRequirements:
    return ResourceRequirements(reservations=Resources(**amounts))  # type: ignore[arg-type]


def places(swarm: PureSwarm, id_: str) -> list[str]:
    return sorted(task.node_id for task in swarm.running(id_))


@pytest.mark.parametrize(
    ("reserved", "smaller"), [({"memory_bytes": 2 * GIB}, {"memory": 5 * GIB}), ({"nano_cpus": 10**9}, {"cpus": 2.5})]
)
def test_tasks_beyond_what_a_node_has_move(reserved: dict[str, int], smaller: dict[str, float]) -> None:
    swarm = PureSwarm(2)
    id_ = swarm.create(service_spec("web", 6, resources=reserve(**reserved)))
    free = swarm.create(service_spec("free", 4))
    swarm.settle()
    oldest = swarm.running(id_)[0]
    resize(swarm, oldest.node_id, **smaller)  # type: ignore[arg-type]
    assert places(swarm, id_).count(oldest.node_id) == 2
    assert len(places(swarm, id_)) == 6
    assert oldest.id in {task.id for task in swarm.running(id_)}
    assert len(swarm.tasks(free)) == 4, "who reserves nothing stays"


def test_they_wait_where_no_node_has_room_and_come_back() -> None:
    swarm = PureSwarm(1)
    replicated = swarm.create(service_spec("web", 2, resources=reserve(memory_bytes=2 * GIB)))
    everywhere = swarm.create(service_spec("agent", None, resources=reserve(memory_bytes=4 * GIB)))
    swarm.settle()
    resize(swarm, "n1", memory=3 * GIB)
    assert (places(swarm, replicated), places(swarm, everywhere)) == (["n1"], [])
    waiting = [task.status.err for id_ in (replicated, everywhere) for task in swarm.tasks(id_, TaskState.PENDING)]
    assert len(waiting) == 2
    assert all("insufficient resources" in reason for reason in waiting)
    resize(swarm, "n1")
    assert (places(swarm, replicated), places(swarm, everywhere)) == (["n1", "n1"], ["n1"])


def test_a_paused_node_keeps_them_until_it_is_active() -> None:
    swarm = PureSwarm(2)
    id_ = swarm.create(service_spec("web", 2, resources=reserve(memory_bytes=2 * GIB)))
    swarm.settle()
    swarm.set_availability("n1", Availability.PAUSE)
    resize(swarm, "n1", memory=GIB)
    assert places(swarm, id_) == ["n1", "n2"]
    swarm.set_availability("n1", Availability.ACTIVE)
    swarm.settle()
    assert places(swarm, id_) == ["n2", "n2"]


def test_a_node_that_was_down_comes_back_smaller() -> None:
    swarm = PureSwarm(1)
    id_ = swarm.create(service_spec("agent", None, resources=reserve(memory_bytes=2 * GIB)))
    swarm.settle()
    swarm.set_state("n1", NodeState.DOWN)
    resize(swarm, "n1", memory=GIB)
    assert places(swarm, id_) == ["n1"], "it may run on, and can run nowhere else"
    swarm.set_state("n1", NodeState.READY)
    swarm.settle()
    assert places(swarm, id_) == []


def test_a_device_that_is_gone_takes_its_task_along() -> None:
    swarm = PureSwarm(2)
    resize(swarm, "n1", gpus=("a", "b"))
    gpu = GenericResource(discrete_resource_spec={"Kind": "gpu", "Value": 1})
    id_ = swarm.create(service_spec("web", 2, resources=reserve(generic_resources=(gpu,))))
    swarm.settle()
    assert places(swarm, id_) == ["n1", "n1"]
    kept = next(task for task in swarm.running(id_) if task.generic_resources[0].named_resource_spec["Value"] == "b")
    resize(swarm, "n1", gpus=("b",))
    assert [task.id for task in swarm.running(id_)] == [kept.id]


def test_an_update_in_the_room_of_the_old_tasks_is_left_alone() -> None:
    swarm = PureSwarm(1)
    spec = service_spec("web", 2, resources=reserve(memory_bytes=4 * GIB), restart_policy=RestartPolicy(delay=0))
    id_ = swarm.create(replace(spec, update_config=UpdateConfig(parallelism=1, monitor=SECOND)))
    swarm.settle()
    swarm.set_image(id_, "busybox:2")
    fewest = min(len(swarm.running(id_)) for _ in swarm.rounds())
    assert fewest == 1
    assert {task.spec_version for task in swarm.running(id_)} == {2}
    assert len(swarm.tasks(id_)) == 4
