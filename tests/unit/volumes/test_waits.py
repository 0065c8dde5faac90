"""A wait is stored with its kind, and its kind decides whether it needs a person."""

from __future__ import annotations

from shoal.core.status.planned import has_planned_work, is_unplaceable
from shoal.core.tasks.waits import wait_of
from shoal.model.base import replace
from shoal.model.states import NodeState
from shoal.model.status.waits import Wait, WaitKind
from tests.unit.volumes.swarm import DataSwarm, spec_of


def test_the_kind_decides_whatever_the_message_says() -> None:
    swarm = DataSwarm(spec_of("db", "/srv/a; b", labels={"stateful": "true"}))
    swarm.set_state("n1", NodeState.UNKNOWN)
    swarm.finish(swarm.running("s-db")[0])
    swarm.settle()
    (task,) = swarm.wanted("s-db")
    assert (task.status.wait.kind, task.status.wait.subject) == (WaitKind.DATA_NODE_CONNECTING, "/srv/a; b")
    assert not is_unplaceable(task)
    of_later_release = replace(task, status=replace(task.status, wait=Wait(kind="eclipse")))
    assert wait_of(of_later_release) is None
    assert is_unplaceable(of_later_release)


def test_waiting_for_a_service_that_does_not_exist_is_no_planned_work() -> None:
    swarm = DataSwarm(spec_of(labels={"depends-on": "nothing"}))
    assert swarm.reasons() == ["waits for service nothing, which does not exist"]
    assert not has_planned_work(swarm.view)
