"""Stores which managers can't vote although their nodes are connected. Only the leader can tell."""

from __future__ import annotations

from shoal.core.cluster.sick_nodes import LOST_VOTES, LostVote
from shoal.manager.group.consensus import ManagerGroup
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.store.store import Store
from shoal.store.view import View

POLL_SECONDS = 3.0
# a busy or starting manager misses heartbeats too
SILENT_SECONDS = 8.0


class VoteRecorder:
    def __init__(self, store: Store, group: ManagerGroup, links: NodeLinks) -> None:
        self._now = store.clock.monotonic
        self._group = group
        self._links = links
        self._silent_since: dict[str, float] = {}
        self.loop = Reconciler("votes", store, store.clock, ("node",), plan=all_at_once(self._plan))

    def _plan(self, view: View, _now_ns: int) -> ReconcileResult:
        now, stored = self._now(), LOST_VOTES.all(view)
        managers = {node.id: node.manager_status.raft_id for node in view.managers() if node.manager_status is not None}
        reachable = {member.raft_id for member in self._group.members() if member.is_reachable}
        silent = [node_id for node_id, raft_id in managers.items() if raft_id not in reachable]
        # one without a session is restarting, or about to be down
        connected = (node_id for node_id in silent if node_id in self._links.node_ids())
        self._silent_since = {node_id: self._silent_since.get(node_id, now) for node_id in connected}
        lost = (node_id for node_id, since in self._silent_since.items() if now - since >= SILENT_SECONDS)
        actions = [LOST_VOTES.put(view, node_id, LostVote()) for node_id in lost if node_id not in stored]
        actions += [LOST_VOTES.remove(view, node_id) for node_id in stored if node_id not in silent]
        return ReconcileResult(
            actions=actions,
            wake_in_seconds=POLL_SECONDS if len(managers) > 1 else None,
        )
