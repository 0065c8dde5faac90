"""A host that is silent for some seconds keeps its jobs, and its tasks of services that still serve."""

import pytest

from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.objects import NodeStatus
from shoal.model.specs import ReplicatedJob, ServiceMode
from shoal.model.states import HostState, NodeCause, NodeState, TaskState
from tests.doubles.swarm import PureSwarm, service_spec

JOB = replace(service_spec(), mode=ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1)))


def after_silence(spec, seconds: int, cause: str = ""):
    """Return whether a task has got a replacement on another node."""
    swarm = PureSwarm(2)
    if spec is JOB:
        # or it would complete at once
        swarm.silent.update(("n1", "n2"))
    service_id = swarm.create(spec)
    swarm.settle()
    task = swarm.wanted(service_id)[0]
    swarm.silent.add(task.node_id)
    swarm.apply(PatchNode(id=task.node_id, status=NodeStatus(state=NodeState.DOWN, host=HostState.LOST, cause=cause)))
    swarm.pass_seconds(seconds)
    others = (each for each in swarm.view.tasks_of_service(service_id) if each.slot == task.slot and each.id != task.id)
    return any(each.status.state >= TaskState.ASSIGNED for each in others)


@pytest.mark.parametrize("spec", [JOB, service_spec(replicas=2)], ids=["job", "replica"])
def test_a_replacement_waits_unless_the_host_has_shut_down(spec) -> None:
    assert not after_silence(spec, 11)
    assert after_silence(spec, 16)
    assert after_silence(spec, 1, NodeCause.STOPPED)
    assert after_silence(spec, 1, NodeCause.LEFT)


def test_a_service_that_is_out_does_not_wait() -> None:
    assert after_silence(service_spec(replicas=1), 1)
