"""Calls an address outside the swarm while the swarm can raise an alarm itself, so that silence raises one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Hashable
from functools import partial

from shoal.core.status.notifications.heartbeat import plan_result, reason_to_withhold
from shoal.core.status.notifications.settings import HeartbeatSettings, heartbeat_of
from shoal.errors import ShoalError
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler
from shoal.manager.status.notifier import Notifier, address_in
from shoal.store.store import Store
from shoal.store.view import View

# Healthchecks may drop more than five calls a minute
RETRY_SECONDS = 15.0

Ping = Callable[[str], Awaitable[None]]


class Heartbeat:
    """Calls are neither stored nor queued, and a new leader calls at once.

    Attributes:
        accepted_at_ns: when the receiver last accepted a call of this leader; 0: never.
        withheld_because: why the last call wasn't made.
    """

    def __init__(self, store: Store, notifier: Notifier, ping: Ping) -> None:
        self._store = store
        self._notifier = notifier
        self._ping = ping
        self.accepted_at_ns = 0
        self.withheld_because = ""
        self.loop = Reconciler("heartbeat", store, store.clock, ("cluster",), background=BackgroundWork(self._wanted))

    def _wanted(self, view: View) -> dict[Hashable, Work]:
        if (settings := heartbeat_of(view.cluster())) is not None:
            return {settings: partial(self._call, settings)}
        return {None: partial(self._record, "")} if plan_result(view, "") else {}

    async def _call(self, settings: HeartbeatSettings) -> float:
        # counted from the start of a call, since Uptime Kuma allows only a second of delay
        now, interval_seconds = asyncio.get_running_loop().time, settings.interval_ns / SECOND_NS
        due_at = now() + (interval_seconds if await self._beat(settings) else min(interval_seconds, RETRY_SECONDS))
        return due_at - now()

    async def _beat(self, settings: HeartbeatSettings) -> bool:
        store = self._store
        try:
            # proves that a majority still follows this leader
            await store.barrier()
        except ShoalError:
            return False
        unwatched_ns = int(self._notifier.alerts.failures.longest()[0] * SECOND_NS)
        self.withheld_because = reason_to_withhold(store.view, unwatched_ns, store.clock.now_ns())
        if self.withheld_because:
            return False
        try:
            await self._ping(address_in(store.view, settings.secret_name))
        except ShoalError as error:
            await self._record(error.message)
            return False
        self.accepted_at_ns = store.clock.now_ns()
        await self._record("")
        return True

    async def _record(self, error: str) -> None:
        if plan_result(self._store.view, error):
            # the next call tries again
            with contextlib.suppress(ShoalError):
                await self._store.update(lambda view: plan_result(view, error))
