import pytest

from shoal.core.cluster.without_leader import as_known_without_leader
from shoal.model.objects import Node, NodeStatus
from shoal.model.states import NodeState


@pytest.mark.parametrize(
    ("stored", "is_heard", "shown"),
    [("ready", True, "ready"), ("ready", False, "unknown"), ("down", True, "ready"), ("down", False, "down")],
)
def test_only_a_node_that_is_heard_is_ready(stored, is_heard, shown):
    node = Node(id="n", status=NodeStatus(state=NodeState(stored)))
    assert as_known_without_leader(node, is_heard=is_heard).status.state == shown
