"""Names a node in a command that Shoal prints. Pure."""

from __future__ import annotations

from shoal.core.view import SwarmView
from shoal.model.objects import Node, node_name


def node_reference(view: SwarmView, node: Node) -> str:
    """Return its name, or its id if that would be refused as ambiguous, as after the reinstallation of a host."""
    name = node_name(node, node.id)
    return name if len(view.nodes_named(name)) == 1 else node.id
