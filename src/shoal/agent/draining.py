"""Lets a task finish its open connections. It gets no new ones, since every node has stopped routing to it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import structlog

from shoal.core.settings.service import is_routed
from shoal.core.tasks.draining import any_active, drain_seconds
from shoal.errors import ShoalError
from shoal.model.netstate import Connection
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec

_log = structlog.get_logger(__name__)

POLL_PERIOD_SECONDS = 0.05
# what was sent just before the last node stopped routing may still be on its way
QUIET_LOOKS = 2


async def drain(
    spec: ServiceSpec, task: Callable[[], Task], connections_of: Callable[[str], Awaitable[tuple[Connection, ...]]]
) -> None:
    """Return when no connection is worth waiting for. `task`: its limit may change meanwhile."""
    seconds = drain_seconds(spec, task())
    if not seconds:
        return
    loop = asyncio.get_running_loop()
    quiet, began_at = 0, loop.time()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds) as limit:
            while quiet < QUIET_LOOKS:
                try:
                    connections = await connections_of(task().id)
                except ShoalError as error:
                    _log.warning("stopping a task without draining it", task=task().id, reason=error.message)
                    return
                quiet = 0 if any_active(connections, has_routes=is_routed(spec.labels)) else quiet + 1
                if quiet < QUIET_LOOKS:
                    limit.reschedule(began_at + drain_seconds(spec, task()))
                    await asyncio.sleep(POLL_PERIOD_SECONDS)
