"""Asks a node what a failing task has printed."""

from __future__ import annotations

import asyncio
import contextlib

from shoal.core.status.failed_tasks import failing_output
from shoal.core.status.notifications.formats import TaskOutput
from shoal.errors import ShoalError
from shoal.language.texts import ellipsis
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.containers.container import LogOptions
from shoal.model.objects import Task

LOG_LINES = 5
MAX_LINE_CHARACTERS = 300
TIMEOUT_SECONDS = 3.0


async def read_output(containers: RemoteContainers, task: Task) -> TaskOutput:
    """Return as much as the task's node tells in time. A finding is worth showing without it."""
    health, log = "", list[str]()
    with contextlib.suppress(ShoalError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_SECONDS), containers.container(task.node_id, task.id) as remote:
            health = failing_output(remote.container.state.health)
            async for batch in remote.log_batches(LogOptions(tail=LOG_LINES)):
                log += (_shortened(line.data.decode(errors="replace")) for line in batch)
    return TaskOutput(health=health, log=tuple(log[-LOG_LINES:]))


def _shortened(text: str) -> str:
    return ellipsis(text.rstrip(), MAX_LINE_CHARACTERS)
