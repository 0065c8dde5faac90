"""Stores which nodes' disks are nearly full, so that every manager can show it and a new leader knows it."""

from __future__ import annotations

from shoal.core.cluster.feature_levels import can_store_records
from shoal.core.status.nodes import FULL_DISKS
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.model.monitoring import DiskReport, FromNode
from shoal.store.store import Store
from shoal.store.view import View


class DiskRecorder:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store) -> None:
        self._reports: dict[str, DiskReport] = {}
        self.loop = Reconciler("disks", store, store.clock, ("node",), plan=all_at_once(self._plan))

    def on_session_opened(self, node_id: str) -> None:
        """Nodes report by themselves."""

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, DiskReport):
            self._reports[node_id] = message
            self.loop.wake()

    def _plan(self, view: View, _now_ns: int) -> ReconcileResult:
        stored = FULL_DISKS.all(view)
        actions = [FULL_DISKS.remove(view, node_id) for node_id in stored if view.node(node_id) is None]
        for node_id, report in self._reports.items():
            if view.node(node_id) is not None and report != stored.get(node_id, DiskReport()):
                actions.append(
                    FULL_DISKS.put(view, node_id, report) if report.text else FULL_DISKS.remove(view, node_id)
                )
        if not actions:
            self._reports.clear()
        return ReconcileResult(actions=actions if actions and can_store_records(view) else ())
