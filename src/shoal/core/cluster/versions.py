"""Which versions of Shoal may share a swarm, and when it may use what is new in this one (docs/adr/0021). Pure."""

from __future__ import annotations

import re

from shoal import __version__
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.objects import Node, node_name

PREDECESSOR = "0.8"


def release_of(version: str) -> tuple[int, ...]:
    """Return the first two numbers, such as (0, 8). The versions of one release differ only in corrections."""
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:2])


def why_too_old(subject: str, version: str) -> str:
    """Return why a program can't work with this release; empty if it can. The first releases name no version."""
    if release_of(version) >= release_of(PREDECESSOR):
        return ""
    runs = f"Shoal {version}" if version else "an early Shoal"
    return f"{subject} runs {runs}, which doesn't work with {__version__}: install Shoal {PREDECESSOR} there first"


def outdated_node(view: SwarmView) -> Node | None:
    """Return a manager, or a worker that isn't down, which doesn't run this release yet."""
    for node in view.nodes():
        # a worker that has only just joined has no tasks, and has yet to name its version
        is_present_worker = not is_down(node) and bool(node.description.hostname)
        counts = node.manager_status is not None or is_present_worker
        if counts and release_of(node.description.shoal_version) < release_of(__version__):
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
