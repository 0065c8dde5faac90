"""Runs on every manager, and tells people about its disk when the swarm can't, for want of that very disk."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from shoal.core.status.notifications.ledger import RESOLVED, Notification
from shoal.core.status.own_disk import unrecorded_disk_notification
from shoal.errors import ShoalError
from shoal.manager.status.notifier import Post, send
from shoal.model.base import replace
from shoal.model.monitoring import DiskFault
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

POLL_SECONDS = 10.0


class OwnDiskAlarm:
    """`has_other_leader`: another manager leads, and so can record the fault."""

    def __init__(
        self,
        store: Store,
        raft_id: int,
        has_other_leader: Callable[[], bool],
        disk_fault: Callable[[], DiskFault | None],
        post: Post,
    ) -> None:
        self._store = store
        self._raft_id = raft_id
        self._has_other_leader = has_other_leader
        self._disk_fault = disk_fault
        self._post = post

    async def run(self) -> None:
        while True:
            raised = await self._wait_for_fault()
            if not await self._send(raised):
                continue
            text = f"the disks of node {raised.subject} take writes again"
            resolved = replace(raised, id=f"{raised.id}-over", state=RESOLVED, text=text, remedy="")
            while True:
                await asyncio.sleep(POLL_SECONDS)
                fault, now_ns = self._disk_fault(), self._store.clock.now_ns()
                if (fault is None or fault.is_risk) and await self._send(replace(resolved, at_ns=now_ns)):
                    break

    async def _wait_for_fault(self) -> Notification:
        """Return the message about a fault that two looks in a row have found unrecorded."""
        found: Notification | None = None
        while True:
            await asyncio.sleep(POLL_SECONDS)
            was_found = found is not None
            found = None
            if (fault := self._disk_fault()) is not None:
                view, now_ns = self._store.view, self._store.clock.now_ns()
                found = unrecorded_disk_notification(view, self._raft_id, fault, self._has_other_leader(), now_ns)
            if was_found and found is not None:
                return found

    async def _send(self, notification: Notification) -> bool:
        try:
            await send(self._store.view, self._post, notification)
        except ShoalError as error:
            _log.warning("a notification could not be delivered, will retry", reason=error.message)
            return False
        return True
