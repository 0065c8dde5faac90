"""Decides when a swarm may use what is new in this release (docs/adr/0021). Pure."""

from __future__ import annotations

from shoal import __version__
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.language.predecessor import release_of
from shoal.model.objects import Node, node_name


def is_outdated(node: Node) -> bool:
    return release_of(node.description.shoal_version) < release_of(__version__)


def outdated_node(view: SwarmView) -> Node | None:
    """Return a manager, or a worker that isn't down, which doesn't run this release yet."""
    for node in view.nodes():
        # a worker that has only just joined has no tasks, and has yet to name its version
        is_present_worker = not is_down(node) and node.has_described_itself
        counts = node.manager_status is not None or is_present_worker
        if counts and is_outdated(node):
            return node
    return None


def is_upgraded(view: SwarmView) -> bool:
    """Whether the swarm may use a log entry, field, call or label that the predecessor doesn't know."""
    return outdated_node(view) is None


def check_upgraded(view: SwarmView) -> None:
    """Refuse something that the predecessor doesn't know. Raises Conflict."""
    if (node := outdated_node(view)) is not None:
        version = node.description.shoal_version or "an unknown version"
        raise Conflict(f"finish the upgrade first: {node_name(node, node.id)} runs {version}")
