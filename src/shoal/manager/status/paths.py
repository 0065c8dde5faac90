"""Stores which paths the nodes have reported, so that every manager can show them and a new leader knows them."""

from __future__ import annotations

from shoal.core.paths.reports import plan_path_reports
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.model.monitoring import FromNode
from shoal.model.status.paths import PathReport
from shoal.store.store import Store
from shoal.store.view import View


class PathRecorder:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store) -> None:
        self._reports: dict[str, PathReport] = {}
        self.loop = Reconciler("paths", store, store.clock, ("node",), plan=all_at_once(self._plan))

    def on_session_opened(self, node_id: str) -> None:
        """Nodes report by themselves."""

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, PathReport):
            self._reports[node_id] = message
            self.loop.wake()

    def _plan(self, view: View, _now_ns: int) -> ReconcileResult:
        actions = plan_path_reports(view, self._reports)
        if not actions:
            self._reports.clear()
        return ReconcileResult(actions=actions)
