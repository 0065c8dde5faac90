"""Who gets traffic while nodes are down or shutting down."""

import pytest

from shoal.core.cluster.shutdown import connected_status
from shoal.core.cluster.sick_nodes import DISK_FAULTS
from shoal.core.dispatch.traffic import surely_serves_outside, traffic_of
from shoal.core.dispatch.traffic_reasons import Share
from shoal.core.tasks.silent_nodes import NODE_SILENCES, NodeSilence
from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.monitoring import DiskFault
from shoal.model.objects import NodeStatus
from shoal.model.states import HostState, NodeState, ShutdownStage
from tests.doubles.releasing import ReleasingSwarm
from tests.doubles.swarm import service_spec

CRASHED, MISSING, LOST = (
    NodeStatus(state=NodeState.DOWN, host=host) for host in (HostState.UP, HostState.UNKNOWN, HostState.LOST)
)
HANDING_OVER, DRAINING, STOPPED = (connected_status(stage, "") for stage in ShutdownStage if stage)


def with_first_node(status, spec):
    swarm = ReleasingSwarm(2)
    task = swarm.running(swarm.launch(spec))[0]
    swarm.apply(PatchNode(id=task.node_id, status=status))
    swarm.silent.add(task.node_id)
    return swarm, task


def fate(swarm, task, is_internal=False):
    seen = {each.task.id: each.share for each in traffic_of(swarm.view, task.service_id, is_internal=is_internal)}
    return {Share.IS_RESET: "reset", Share.SERVES: "serves", Share.KEEPS_CONNECTIONS: "reachable"}[seen[task.id]]


@pytest.mark.parametrize(
    ("status", "alone", "beside_another"),
    [
        (CRASHED, "serves", "reachable"),
        (MISSING, "serves", "reset"),
        (LOST, "serves", "reset"),
        (HANDING_OVER, "serves", "serves"),
        (DRAINING, "reachable", "reachable"),
        (STOPPED, "reset", "reset"),
    ],
)
def test_a_task_without_a_replacement(status, alone, beside_another):
    assert fate(*with_first_node(status, service_spec())) == alone
    swarm, task = with_first_node(status, service_spec(replicas=None))
    if status in (MISSING, LOST):
        assert fate(swarm, task) == "reachable"
        swarm.apply(NODE_SILENCES.put(swarm.view, task.node_id, NodeSilence(is_lost=True)))
    assert fate(swarm, task) == beside_another


@pytest.mark.parametrize(("status", "expected"), [(CRASHED, "reachable"), (MISSING, "reset"), (LOST, "reset")])
def test_a_replaced_task(status, expected):
    swarm, task = with_first_node(status, service_spec())
    swarm.pass_seconds(60)
    assert fate(swarm, task) == expected


def test_a_stateful_replica_keeps_its_connections_through_a_partition():
    spec = replace(service_spec(replicas=2), labels={"shoal.stateful": "true"})
    assert fate(*with_first_node(LOST, spec)) == "reachable"


def test_containers_reach_a_last_task_until_its_host_stops_it():
    assert fate(*with_first_node(DRAINING, service_spec()), is_internal=True) == "serves"


@pytest.mark.parametrize(
    ("stalls_node", "sick_count", "expected"), [(True, 1, "reachable"), (True, 2, "serves"), (False, 1, "serves")]
)
def test_a_node_whose_own_disk_hangs_gets_traffic_only_as_the_last_resort(stalls_node, sick_count, expected):
    swarm = ReleasingSwarm(2)
    tasks = swarm.running(swarm.launch(service_spec("web", replicas=2)))
    for task in tasks[:sick_count]:
        swarm.apply(DISK_FAULTS.put(swarm.view, task.node_id, DiskFault(text="", stalls_node=stalls_node)))
    assert (fate(swarm, tasks[0]), fate(swarm, tasks[1])) == (expected, "serves")


@pytest.mark.parametrize("is_stalled", [False, True])
@pytest.mark.parametrize(
    "status", [NodeStatus(state=NodeState.READY), CRASHED, MISSING, LOST, HANDING_OVER, DRAINING, STOPPED]
)
def test_only_a_task_that_gets_traffic_surely_serves(status, is_stalled):
    swarm, task = with_first_node(status, service_spec(replicas=2))
    if is_stalled:
        swarm.apply(DISK_FAULTS.put(swarm.view, task.node_id, DiskFault(text="", stalls_node=True)))
    other_node_ids = {node.id for node in swarm.view.nodes()} - {task.node_id}
    is_sure = surely_serves_outside(swarm.view, swarm.view.service(task.service_id), other_node_ids)
    assert is_sure == (fate(swarm, task, is_internal=True) == "serves")
