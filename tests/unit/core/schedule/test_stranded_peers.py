"""A task beside a database isn't replaced by one that couldn't reach it."""

import pytest

from shoal.core.allocate.attachments import attachment_task
from shoal.model.actions import Create, PatchNode
from shoal.model.objects import AttachedContainer, Network, NodeStatus
from shoal.model.specs import NetworkAttachmentConfig, NetworkSpec
from shoal.model.states import Availability, HostState, NodeState
from tests.doubles.swarm import PureSwarm, service_spec
from tests.unit.core.schedule.test_data import db, nodes_of

BACK = (NetworkAttachmentConfig(target="back"),)


def attach_container(swarm, network_id):
    network, container = swarm.view.get(Network, network_id), AttachedContainer(container_id="c1", name="tool")
    swarm.apply(Create(object=attachment_task("attachment", "n1", network, (), container, swarm.now_ns)))
    return "attachment"


def after_a_failure(host=HostState.UP, stateful=True, networks=BACK):
    swarm, spec = PureSwarm(1), NetworkSpec(name="back", driver="overlay")
    swarm.apply(Create(object=Network(id="back", spec=spec, subnets=("10.9.0.0/24",), gateways=("10.9.0.1",))))
    attach_container(swarm, "back")
    swarm.create(db(stateful=stateful, networks=BACK))
    web = swarm.create(service_spec("web", 1, networks=networks))
    swarm.settle()
    swarm.add_node("n2", 2)
    swarm.silent.add("n1")
    swarm.apply(PatchNode(id="n1", status=NodeStatus(state=NodeState.DOWN, host=host)))
    swarm.pass_seconds(60)
    return swarm, web


@pytest.mark.parametrize("is_drained", [False, True])
def test_it_waits_for_the_daemon_until_a_limit_or_a_drain(is_drained):
    swarm, web = after_a_failure()
    assert not nodes_of(swarm, web)
    assert "can't reach db there" in swarm.wanted(web)[-1].status.err
    if is_drained:
        swarm.set_availability("n1", Availability.DRAIN)
    swarm.pass_seconds(10 if is_drained else 600)
    assert nodes_of(swarm, web) == {1: "n2"}


@pytest.mark.parametrize("difference", [{"host": HostState.LOST}, {"stateful": False}, {"networks": ()}])
def test_other_tasks_are_replaced_at_once(difference):
    assert nodes_of(*after_a_failure(**difference)) == {1: "n2"}
