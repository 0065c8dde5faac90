"""Stateful slots take turns, and only one task of a slot has a lease."""

from __future__ import annotations

import pytest

from shoal.core.data.volumes.leases import certain_end_ns, expiry, lease_holders, renewal_period_ns
from shoal.core.data.volumes.ordering import HEALTH_TIMEOUT_NS
from shoal.core.validation.service import prepare_service, warnings_of
from shoal.errors import InvalidArgument
from shoal.model.actions import Create, PatchTask, Remove
from shoal.model.base import replace
from shoal.model.objects import ContainerStatus, Task, TaskStatus
from shoal.model.specs import UpdateConfig
from shoal.model.states import NodeState, TaskState
from tests.doubles.swarm import BAD_IMAGE, SECOND, service_spec
from tests.unit.volumes.swarm import DataSwarm, spec_of

MEMBERS = replace(spec_of("db", "data-{{.Task.Slot}}", replicas=3), update_config=UpdateConfig(parallelism=0))
SHARED = spec_of("db", "/mnt/nfs", labels={"stateful.failover": "30s"})


def changes(swarm: DataSwarm) -> str:
    """Return the starts and stops until all is at rest; those of one round are joined by `&`."""

    def up() -> set[tuple[int, str]]:
        return {(task.slot, task.id) for task in swarm.tasks("s-db", TaskState.RUNNING)}

    before, told = up(), []
    for _ in swarm.rounds():
        now = up()
        told.append("&".join([f"-{slot}" for slot, _ in before - now] + [f"+{slot}" for slot, _ in now - before]))
        before = now
    return " ".join(filter(None, told))


def test_slots_start_update_roll_back_and_shrink_one_at_a_time() -> None:
    swarm = DataSwarm()
    swarm.create(MEMBERS)
    assert changes(swarm) == "+1 +2 +3"
    swarm.set_image("s-db", "busybox:2")
    assert changes(swarm) == "-3 +3 -2 +2 -1 +1"
    swarm.roll_back("s-db")
    assert changes(swarm) == "-3 +3 -2 +2 -1 +1"
    swarm.scale("s-db", 0)
    swarm.decide()
    swarm.decide()
    assert {task.slot for task in swarm.wanted("s-db")} == {1, 2}
    assert changes(swarm) == "-3 -2 -1"


def test_other_services_do_not_take_turns() -> None:
    swarm = DataSwarm()
    swarm.create(service_spec("db", 3))
    assert changes(swarm).count("&") == 2


def test_a_slot_waits_only_so_long_for_the_health_of_the_one_before() -> None:
    swarm = DataSwarm()
    swarm.silent.add("n1")
    swarm.create(MEMBERS)
    swarm.pass_seconds(600)
    assert swarm.reasons() == ["waits for slot 1 to start"] * 2
    status = TaskStatus(state=TaskState.STARTING, container=ContainerStatus(pid=7))
    swarm.apply(PatchTask(id=swarm.wanted("s-db")[0].id, status=status))
    swarm.settle(swarm.now_ns + HEALTH_TIMEOUT_NS - 1)
    assert not swarm.places()
    swarm.pass_seconds(1)
    assert swarm.places() == ["n2", "n3"]


def test_a_slot_that_fails_or_has_lost_its_node_holds_nothing_up() -> None:
    swarm = DataSwarm(MEMBERS)
    swarm.scale("s-db", 0)
    swarm.settle()
    swarm.set_state("n1", NodeState.DOWN)
    swarm.scale("s-db", 3)
    assert changes(swarm) == "+2 +3"
    swarm.set_state("n1", NodeState.READY)
    swarm.scale("s-db", 0)
    swarm.settle()
    swarm.set_image("s-db", BAD_IMAGE)
    swarm.scale("s-db", 3)
    swarm.pass_seconds(1)
    assert {task.slot for task in swarm.tasks("s-db", TaskState.REJECTED)} == {1, 2, 3}


def test_a_broken_slot_is_updated_first() -> None:
    swarm = DataSwarm(MEMBERS)
    swarm.finish(swarm.running("s-db")[0])
    swarm.decide()
    swarm.set_image("s-db", "busybox:2")
    assert changes(swarm) == "+1 -3 +3 -2 +2"


def holders(swarm: DataSwarm) -> list[str]:
    return [task.node_id for task, _ in lease_holders(swarm.view, swarm.view.find(Task))]


def test_the_lease_passes_on_only_when_its_holder_has_ended() -> None:
    swarm = DataSwarm(SHARED)
    (first,) = swarm.running("s-db")
    swarm.set_state("n1", NodeState.DOWN)
    for _ in range(3):
        swarm.decide()
    assert [task.node_id for task in swarm.wanted("s-db")] == ["n1", "n2"]
    assert holders(swarm) == ["n1"]
    swarm.apply(expiry(swarm.view, first, swarm.now_ns))
    assert holders(swarm) == ["n2"]
    swarm.settle()
    assert [(task.node_id, task.data_notice) for task in swarm.wanted("s-db")] == [("n2", "")]
    assert renewal_period_ns(30 * SECOND) * 2 < 30 * SECOND < certain_end_ns(30 * SECOND)


def test_a_service_that_is_created_anew_waits_for_the_lease_of_the_old_one() -> None:
    swarm = DataSwarm(SHARED)
    swarm.set_state("n1", NodeState.DOWN)
    old = swarm.service("s-db")
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.apply(Create(object=replace(old, id="again")))
    swarm.settle()
    assert holders(swarm) == ["n1"]


def test_without_a_lease_a_stateful_task_on_shared_storage_is_never_replaced() -> None:
    swarm = DataSwarm(replace(service_spec("db"), labels={"shoal.stateful": "true"}))
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(86_400)
    assert swarm.reasons()[0].startswith("waits for node n1, which is down but may still run the task before it")
    assert not holders(swarm)


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        (spec_of(labels={"stateful.failover": "1s"}), "at least 5s"),
        (spec_of(labels={"stateful.failover": "soon"}), "is not a duration of at least 5s"),
        (spec_of(labels={"stateful.on-drain": "copy"}), "use one of move, wait"),
        (spec_of(replicas=None, labels={"stateful.failover": "9s"}), "is for replicated services"),
        (replace(SHARED, update_config=UpdateConfig(order="start-first")), "the order stop-first"),
    ],
)
def test_bad_labels(spec, text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        prepare_service(spec)


def test_a_local_volume_does_not_fail_over() -> None:
    spec = spec_of(labels={"stateful.failover": "9s"})
    assert "still waits for the node that has its local volume" in warnings_of(spec)[0]
    swarm = DataSwarm(spec)
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(600)
    assert "has its volume data but is down" in swarm.reasons()[0]
