"""What a manager without a leader can say about nodes. Only a leader keeps their stored states up to date. Pure."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.objects import Node
from shoal.model.states import NodeState

UNHEARD_MESSAGE = "the swarm has no leader, and the manager that answers doesn't hear from this node"


def as_known_without_leader(node: Node, *, is_heard: bool) -> Node:
    """Return a node with the state that the manager can vouch for.

    A silent node is unknown rather than down: it may be with the other managers, and people remove what is down.
    """
    status = node.status
    if is_heard and status.state != NodeState.READY:
        return replace(node, status=replace(status, state=NodeState.READY, message=""))
    if not is_heard and status.state == NodeState.READY:
        return replace(node, status=replace(status, state=NodeState.UNKNOWN, message=UNHEARD_MESSAGE))
    return node
