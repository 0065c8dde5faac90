"""Tasks that move before their host shuts down."""

import pytest

from shoal.core.cluster.shutdown import connected_status
from shoal.core.schedule.handover import awaited_services
from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.specs import EndpointSpec, Placement, PortConfig, RestartPolicy, UpdateConfig
from shoal.model.states import ShutdownStage
from tests.doubles.releasing import ReleasingSwarm, container, labelled, scaled, template
from tests.doubles.swarm import service_spec

WEB = replace(service_spec(), endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80),)))


def shutting_down(spec):
    swarm = ReleasingSwarm()
    id_ = swarm.launch(spec)
    swarm.add_node("n2", 2)
    swarm.apply(PatchNode(id="n1", status=connected_status(ShutdownStage.HANDING_OVER, "")))
    return swarm, id_, swarm.running(id_)


@pytest.mark.parametrize(
    ("order", "replicas", "fewest", "nodes"),
    [("start-first", 2, 2, ["n2", "n2"]), ("stop-first", 2, 1, ["n1", "n2"]), ("stop-first", 1, 0, ["n2"])],
)
def test_a_service_gets_a_task_elsewhere(order, replicas, fewest, nodes):
    swarm, id_, tasks = shutting_down(replace(scaled(replicas)(WEB), update_config=UpdateConfig(order=order)))
    assert awaited_services(swarm.view, tasks, swarm.now_ns) == ["web"]
    while swarm.round():
        assert len(swarm.running(id_)) >= fewest
    assert sorted(task.node_id for task in swarm.running(id_)) == nodes
    assert awaited_services(swarm.view, tasks, swarm.now_ns) == []


@pytest.mark.parametrize(
    "spec",
    [
        service_spec(),
        container(mounts=(Mount(type="volume", source="data", target="/data"),))(WEB),
        labelled(**{"shoal.stateful": "true"})(WEB),
        template(placement=Placement(constraints=("node.id==n1",)))(WEB),
        template(restart_policy=RestartPolicy(condition="none"))(WEB),
    ],
    ids=["without clients", "with a volume", "stateful", "pinned", "never restarted"],
)
def test_other_tasks_stay_and_are_not_waited_for(spec):
    swarm, id_, tasks = shutting_down(spec)
    assert awaited_services(swarm.view, tasks, swarm.now_ns) == []
    swarm.pass_seconds(60)
    assert [task.id for task in swarm.wanted(id_)] == [tasks[0].id]
