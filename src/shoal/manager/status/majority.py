"""Runs on every manager, and tells people when that has no leader (rules: core/status/majority.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.status.majority import majority_notification
from shoal.core.status.notifications.settings import settings_of
from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.units import SECOND_NS
from shoal.manager.status.notifier import MAX_RETRY_SECONDS, Post, send
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

POLL_SECONDS = 2.0


class MajorityWatch:
    """Uses this manager's own copy of the settings and the secret."""

    def __init__(self, store: Store, raft_id: int, has_leader: Callable[[], bool], post: Post) -> None:
        self._store = store
        self._raft_id = raft_id
        self._has_leader = has_leader
        self._post = post
        self._had_leader = True
        self._since_ns, self._since_seconds = 0, 0.0

    def changed_at_ns(self) -> int:
        """Return when this manager was first seen to have lost its leader, or to have one again."""
        if self._has_leader() != self._had_leader:
            self._had_leader = not self._had_leader
            self._since_ns, self._since_seconds = self._store.clock.now_ns(), self._store.clock.monotonic()
        return self._since_ns

    async def run(self) -> None:
        is_loss_told, backoff = False, Backoff(first_seconds=1.0, max_seconds=MAX_RETRY_SECONDS)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            view, since_ns = self._store.view, self.changed_at_ns()
            if self._had_leader != is_loss_told or settings_of(view.cluster()) is None or is_rehearsal(view):
                continue
            lasted_ns = int((self._store.clock.monotonic() - self._since_seconds) * SECOND_NS)
            notification = majority_notification(view, self._raft_id, self._had_leader, since_ns, lasted_ns)
            if notification is None:
                continue
            try:
                await send(view, self._post, notification)
            except ShoalError as error:
                _log.warning("a notification could not be delivered, will retry", reason=error.message)
                await asyncio.sleep(backoff.next_delay_seconds())
            else:
                is_loss_told = not is_loss_told
                backoff.reset()
