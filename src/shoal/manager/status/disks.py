"""Stores which nodes' disks are nearly full, so that every manager can show it and a new leader knows it."""

from __future__ import annotations

import asyncio

from shoal.core.cluster.feature_levels import manager_below_level
from shoal.core.status.nodes import FULL_DISKS
from shoal.errors import NotLeader, ShoalError
from shoal.model.actions import Action
from shoal.model.monitoring import DiskReport, FromNode
from shoal.store.store import Store
from shoal.store.view import View

RETRY_SECONDS = 5.0


class DiskRecorder:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._reports: dict[str, DiskReport] = {}
        self._changed = asyncio.Event()

    def greet(self, node_id: str) -> None:
        """Nodes report by themselves."""

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, DiskReport):
            self._reports[node_id] = message
            self._changed.set()

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            view = self._store.view
            try:
                if self._plan(view) and manager_below_level(view.cluster(), view.managers()) is None:
                    await self._store.update(self._plan)
            except NotLeader:
                self._changed.set()
                raise
            except ShoalError:
                pass
            if self._plan(self._store.view):
                await asyncio.sleep(RETRY_SECONDS)
                self._changed.set()
            else:
                self._reports.clear()

    def _plan(self, view: View) -> list[Action]:
        stored = FULL_DISKS.all(view)
        actions = [FULL_DISKS.remove(view, node_id) for node_id in stored if view.node(node_id) is None]
        for node_id, report in self._reports.items():
            if view.node(node_id) is not None and report != stored.get(node_id, DiskReport()):
                actions.append(
                    FULL_DISKS.put(view, node_id, report) if report.text else FULL_DISKS.remove(view, node_id)
                )
        return actions
