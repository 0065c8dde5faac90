"""Stores which nodes' disks are nearly full or fail, so that every manager can show it and a new leader knows it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.cluster.sick_nodes import DISK_FAULTS
from shoal.core.status.nodes import FULL_DISKS
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.model.actions import Action
from shoal.model.monitoring import DiskReport, FromNode
from shoal.model.records import RecordKind, Value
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
        reports = self._reports.items()
        full = {node_id: DiskReport(text=each.text) if each.text else None for node_id, each in reports}
        faults = {node_id: each.fault for node_id, each in reports}
        actions = [*_changes(view, FULL_DISKS, full), *_changes(view, DISK_FAULTS, faults)]
        if not actions:
            self._reports.clear()
        return ReconcileResult(actions=actions)


def _changes(view: View, kind: RecordKind[Value], reported: Mapping[str, Value | None]) -> Iterator[Action]:
    stored = kind.all(view)
    yield from (kind.remove(view, node_id) for node_id in stored if view.node(node_id) is None)
    for node_id, value in reported.items():
        if view.node(node_id) is not None and value != stored.get(node_id):
            yield kind.remove(view, node_id) if value is None else kind.put(view, node_id, value)
