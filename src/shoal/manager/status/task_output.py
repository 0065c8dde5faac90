"""Asks a node what a failing task has printed."""

from __future__ import annotations

import asyncio
import contextlib

from shoal.core.services.stack import stack_label
from shoal.core.status.failed_tasks import failing_output
from shoal.core.status.log_excerpts import LINES_READ, excerpt, hidden
from shoal.core.status.notifications.formats import TaskOutput
from shoal.core.variables.patterns import with_shared_variables
from shoal.errors import ShoalError
from shoal.language.texts import ellipsis
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.containers.container import LogOptions
from shoal.model.objects import Task
from shoal.store.store import Store
from shoal.store.view import View

SHOWN_LINES = 10
MAX_LINE_CHARACTERS = 300
TIMEOUT_SECONDS = 3.0


async def read_output(containers: RemoteContainers, store: Store, task: Task) -> TaskOutput:
    """Return as much as the task's node tells in time. A finding is worth showing without it."""
    service = store.view.service(task.service_id)
    if service is None:
        return TaskOutput()
    values = _stored_values(store.view, stack_label(service.spec))
    health, log = "", list[str]()
    with contextlib.suppress(ShoalError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_SECONDS), containers.container(task.node_id, task.id) as remote:
            health = failing_output(remote.container.state.health)
            async for batch in remote.log_batches(LogOptions(tail=LINES_READ)):
                log += (_shortened(hidden(line.data.decode(errors="replace"), values)) for line in batch)
    shown = excerpt(log, SHOWN_LINES)
    if len(shown) < sum(map(bool, log)):
        shown.append(f"the whole log: shoal service logs {service.spec.name}")
    return TaskOutput(health=hidden(health, values), log=tuple(shown))


def _stored_values(view: View, stack: str) -> dict[str, str]:
    stored = with_shared_variables(view, stack) if stack else None
    if stored is None:
        return {}
    # a swarm without stored variables never needs this code
    from shoal.compose.loading.stored_variables import meant_values

    return meant_values(stored)


def _shortened(text: str) -> str:
    return ellipsis(text.rstrip(), MAX_LINE_CHARACTERS)
