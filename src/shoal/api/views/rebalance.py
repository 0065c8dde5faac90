"""Converts a proposed rebalancing to JSON."""

from __future__ import annotations

from shoal.core.schedule.proposals import Proposal
from shoal.lib.json_types import Json
from shoal.model.objects import Node, Service
from shoal.store.view import View


def proposal_view(view: View, service: Service, proposal: Proposal) -> Json:
    """Return the moves in order, and why none can start now (empty if they can)."""
    return {
        "Rebalancing": service.rebalancing,
        "Hindrance": proposal.obstacle,
        "WaitsForHindrance": proposal.is_for_now,
        "Moves": [
            {
                "Task": move.task_id,
                "Slot": move.slot,
                "From": _node_view(view, move.from_node_id),
                "To": _node_view(view, move.to_node_id),
                "Why": move.why,
            }
            for move in proposal.moves
        ],
    }


def _node_view(view: View, node_id: str) -> Json:
    node = view.get(Node, node_id)
    return {"ID": node_id, "Hostname": node.description.hostname if node is not None else ""}
