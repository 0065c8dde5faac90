"""What the leader has stored about nodes that are connected but sick: failing disks, and managers without a vote."""

from __future__ import annotations

from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.monitoring import DiskFault
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import NodeState


class LostVote(Struct):
    """A manager's node has its session, but the manager takes no part in the consensus."""


# both by node id
DISK_FAULTS = RecordKind("disk-fault", DiskFault)
LOST_VOTES = RecordKind("lost-vote", LostVote)


def can_vote(view: SwarmView, manager: Node) -> bool:
    return manager.status.state != NodeState.DOWN and LOST_VOTES.get(view, manager.id) is None


def costs_majority(view: SwarmView, node_id: str) -> bool:
    """Whether the managers would have no majority without a node."""
    managers = [node for node in view.nodes() if node.manager_status is not None]
    votes_left = sum(manager.id != node_id and can_vote(view, manager) for manager in managers)
    return 2 * votes_left <= len(managers)


def unwritable_node_ids(view: SwarmView) -> set[str]:
    """Return the nodes with a disk that takes no writes."""
    return {node_id for node_id, fault in DISK_FAULTS.all(view).items() if not fault.is_risk}


def stalled_node_ids(view: SwarmView) -> set[str]:
    """Return the nodes whose tasks may hang, without any health check that could tell."""
    return {node_id for node_id, fault in DISK_FAULTS.all(view).items() if fault.stalls_node}
