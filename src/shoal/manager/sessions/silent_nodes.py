"""Stores which nodes are silent or lost, and which have come back (rules: core/tasks/silent_nodes.py)."""

from __future__ import annotations

from shoal.core.tasks.silent_nodes import is_silent, plan_silences
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.model.messages import OpenSession
from shoal.model.objects import Node
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View


class SilenceRecorder:
    def __init__(self, store: Store) -> None:
        self._returned_ids: set[str] = set()
        self.loop = Reconciler(
            "silent nodes", store, store.clock, ("node", "cluster"), only=_matters, plan=all_at_once(self._plan)
        )

    def note_opening(self, node: Node, opening: OpenSession) -> None:
        """Call this before the node's new status is written."""
        if is_silent(node) and opening.had_session:
            self._returned_ids.add(node.id)
            self.loop.wake()

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        returned_ids, self._returned_ids = self._returned_ids, set()
        actions, wake_at_ns = plan_silences(view, returned_ids, now_ns)
        return ReconcileResult(actions=actions, wake_at_ns=wake_at_ns)


def _matters(change: Change) -> bool:
    if isinstance(change.old, Node) and isinstance(change.new, Node):
        return is_silent(change.old) != is_silent(change.new)
    return change.old is not None
