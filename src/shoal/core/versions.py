"""Decides when a swarm may use what is new in a release (docs/adr/0021). Pure.

Each guard names that release, as in `is_upgraded(view, since="0.10")`. So one that is forgotten turns nothing off
during a later upgrade, and `tests/unit/core/test_versions.py` fails until it is deleted.
"""

from __future__ import annotations

from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.language.predecessor import release_of
from shoal.model.objects import Node, node_name


def is_outdated(node: Node, *, since: str) -> bool:
    """Whether a node lacks what Shoal has had since this release."""
    return release_of(node.description.shoal_version) < release_of(since)


def is_upgraded(view: SwarmView, *, since: str) -> bool:
    """Whether the swarm may use a log entry, field, call or label that Shoal has had since this release."""
    return _outdated_node(view, since) is None


def check_upgraded(view: SwarmView, *, since: str) -> None:
    """Refuse something that Shoal has only had since this release. Raises Conflict."""
    if (node := _outdated_node(view, since)) is not None:
        version = node.description.shoal_version or "an unknown version"
        raise Conflict(f"finish the upgrade first: {node_name(node, node.id)} runs {version}")


def _outdated_node(view: SwarmView, release: str) -> Node | None:
    """Return a manager, or a worker that isn't down, which doesn't run a release yet."""
    for node in view.nodes():
        # a worker that has only just joined has no tasks, and has yet to name its version
        is_present_worker = not is_down(node) and node.has_described_itself
        counts = node.manager_status is not None or is_present_worker
        if counts and is_outdated(node, since=release):
            return node
    return None
