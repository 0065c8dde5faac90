"""Calls an address outside the swarm while the swarm can raise an alarm itself, so that silence raises one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from shoal.core.status.notifications.heartbeat import plan_result, reason_to_withhold
from shoal.core.status.notifications.settings import HeartbeatSettings, heartbeat_of
from shoal.errors import ShoalError
from shoal.lib.units import SECOND_NS
from shoal.manager.status.notifier import Notifier, address_in
from shoal.store.store import Store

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

    async def run(self) -> None:
        loop, follower = asyncio.get_running_loop(), self._store.follow("cluster")
        while True:
            settings, due_at = heartbeat_of(self._store.view.cluster()), None
            if settings is None:
                await self._record("")
            else:
                # counted from the start of a call, since Uptime Kuma allows only a second of delay
                begun, interval_seconds = loop.time(), settings.interval_ns / SECOND_NS
                due_at = begun + (
                    interval_seconds if await self._beat(settings) else min(interval_seconds, RETRY_SECONDS)
                )
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due_at):
                    while heartbeat_of(self._store.view.cluster()) == settings:
                        await follower.wait()

    async def _beat(self, settings: HeartbeatSettings) -> bool:
        store = self._store
        try:
            # proves that a majority still follows this leader
            await store.barrier()
        except ShoalError:
            return False
        unwatched_ns = int(self._notifier.unwatched_seconds * SECOND_NS)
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
