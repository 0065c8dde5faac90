"""Which nodes are asked for an image that its registry doesn't deliver."""

from shoal.core.cluster.shutdown import connected_status
from shoal.core.images.lending import nodes_to_ask
from shoal.model.actions import PatchNode
from shoal.model.states import NodeState, ShutdownStage
from tests.doubles.swarm import PureSwarm


def test_a_host_that_shuts_down_lends_its_images_to_the_replacements_of_its_tasks():
    swarm = PureSwarm(4)
    swarm.apply(PatchNode(id="n2", status=connected_status(ShutdownStage.HANDING_OVER, "")))
    swarm.set_state("n3", NodeState.DOWN)
    assert [node.id for node in nodes_to_ask(swarm.view, swarm.node("n1"), "app")] == ["n2", "n4"]
