"""Planned restarts of a daemon, during which its node isn't taken for down. Pure.

Whoever upgrades a host renews the grant for as long as that takes. It is stored, since the leader may change meanwhile.
"""

from __future__ import annotations

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.view import SwarmView
from shoal.lib.units import MINUTE_NS
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import NodeState

GRANT_NS = 2 * MINUTE_NS


class RestartGrant(Struct):
    until_ns: int


# by node id
RESTART_GRANTS = RecordKind("restart-grant", RestartGrant)


def plan_grant(view: SwarmView, node_id: str, now_ns: int) -> list[Action]:
    """Give a node time to restart its daemon, and forget the grants that have run out."""
    expired = [key for key, grant in RESTART_GRANTS.all(view).items() if grant.until_ns <= now_ns and key != node_id]
    granted = RESTART_GRANTS.put(view, node_id, RestartGrant(until_ns=now_ns + GRANT_NS))
    return [granted, *(RESTART_GRANTS.remove(view, key) for key in expired)]


def restarting_ids(view: SwarmView, now_ns: int) -> set[str]:
    return {node_id for node_id, grant in RESTART_GRANTS.all(view).items() if now_ns < grant.until_ns}


def is_excused(view: SwarmView, node: Node, now_ns: int) -> bool:
    """Whether a node may stay away: its own daemon restarts, or that of the only manager to which it can connect."""
    restarting = restarting_ids(view, now_ns)
    if not restarting or shutdown_stage(node):
        return False
    manager_ids = {each.id for each in view.nodes() if each.manager_status is not None}
    awaits_manager = node.status.state == NodeState.UNKNOWN and len(manager_ids) == 1 and manager_ids <= restarting
    return node.id in restarting or awaits_manager
