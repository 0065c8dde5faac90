"""The status of a node whose host shuts down.

The stage is stored as the cause of the state UNKNOWN. Managers apply that like any other status:
they give the node no tasks, and mark it as down unless it returns.
"""

from __future__ import annotations

from shoal.model.objects import Node, NodeStatus
from shoal.model.states import NodeCause, NodeState, ShutdownStage

# How long replacements may take. Whoever has asked for the shutdown may cut the power if it takes too long.
HANDOVER_SECONDS = 30.0
MESSAGES = {
    ShutdownStage.HANDING_OVER: "the host is shutting down: handing its tasks over",
    ShutdownStage.DRAINING: "the host is shutting down: stopping its containers",
    ShutdownStage.STOPPED: "the host has shut down",
}
LEFT_MESSAGE = "the node is leaving the swarm"
_CAUSES = {
    ShutdownStage.HANDING_OVER: NodeCause.HANDING_OVER,
    ShutdownStage.DRAINING: NodeCause.DRAINING,
    ShutdownStage.STOPPED: NodeCause.STOPPED,
}
_STAGES: dict[str, ShutdownStage] = {cause: stage for stage, cause in _CAUSES.items()}


def shutdown_stage(node: Node | None) -> ShutdownStage:
    return _STAGES.get(node.status.cause, ShutdownStage.NONE) if node is not None else ShutdownStage.NONE


def has_said_goodbye(node: Node) -> bool:
    """Whether a node shuts down or has left the swarm, so that its absence is neither a pause nor a broken link."""
    return bool(shutdown_stage(node)) or node.status.cause == NodeCause.LEFT


def connected_status(stage: ShutdownStage, address: str) -> NodeStatus:
    """Return the status of a node that has a session."""
    state = NodeState.UNKNOWN if stage else NodeState.READY
    return NodeStatus(state=state, message=MESSAGES.get(stage, ""), cause=_CAUSES.get(stage, ""), address=address)
