"""Freezes containers for a moment, as for a snapshot. Unlike a pause, that shows in no state and no event.

An `exec` or a health check that begins meanwhile waits for the end of the moment, since runc would refuse it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection
from typing import TypeVar

from shoal.engine.deadlines import KeeperDeadlines
from shoal.engine.live import ContainerEntry, LiveContainers
from shoal.engine.runtime.freezer import frozen_together
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import Conflict
from shoal.lib.clock import Clock
from shoal.lib.threads import in_own_thread, uninterrupted

T = TypeVar("T")

# for the commands that runc is just starting in the containers
MAX_WAIT_SECONDS = 5.0
# The keeper thaws the containers after this time, or as soon as the daemon dies.
MAX_FROZEN_SECONDS = 10.0


class BriefPauses:
    def __init__(self, live: LiveContainers, layout: ContainerLayout, deadlines: KeeperDeadlines) -> None:
        self._live = live
        self._layout = layout
        self._deadlines = deadlines
        # two pauses that share containers would otherwise wait for each other
        self._pausing = asyncio.Lock()

    async def run(self, container_ids: Collection[str], action: Callable[[], T], clock: Clock) -> T:
        """Run a blocking function while no process of these containers runs. Raises ShoalError."""
        async with self._pausing, contextlib.AsyncExitStack() as held:
            entries = [self._live.by_id[each] for each in container_ids if each in self._live.by_id]
            await _hold_freezers(entries, held)
            # one that a user or a backup has paused stays so
            ids = [entry.container.id for entry in entries if not entry.container.state.paused]
            return await uninterrupted(self._run_frozen(ids, action, clock))

    async def _run_frozen(self, container_ids: list[str], action: Callable[[], T], clock: Clock) -> T:
        def act() -> T:
            with frozen_together(self._layout.host, [self._layout.cgroup(each) for each in container_ids]):
                return action()

        async def thaw_at(at_seconds: float | None) -> None:
            for container_id in container_ids:
                await self._deadlines.thaw_at(container_id, at_seconds, is_brief=True)

        await thaw_at(clock.boot_seconds() + MAX_FROZEN_SECONDS)
        try:
            # all in one thread, so that a busy event loop doesn't prolong the pause
            return await in_own_thread(act)
        finally:
            await thaw_at(None)


async def _hold_freezers(entries: list[ContainerEntry], held: contextlib.AsyncExitStack) -> None:
    try:
        async with asyncio.timeout(MAX_WAIT_SECONDS):
            for entry in entries:
                await held.enter_async_context(entry.freezer.take(alone=True))
    except TimeoutError:
        raise Conflict(f"a command has taken over {MAX_WAIT_SECONDS:g} s to start in a container") from None
