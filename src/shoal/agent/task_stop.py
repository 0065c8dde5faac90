"""Stops the container of a task: after its requests have ended, and with time for a worker to finish its job."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from shoal.agent.draining import drain
from shoal.agent.node_parts import NodeParts
from shoal.core.tasks.finishing import FINISHING_TEXT
from shoal.core.tasks.state_machine import Detail
from shoal.core.tasks.status_causes import killed_text
from shoal.errors import NotFound
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import Container, RunStatus
from shoal.model.objects import ContainerStatus, Task, TaskStatus
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskCause

POLL_SECONDS = 0.5


async def stop_container(
    parts: NodeParts,
    spec: ServiceSpec,
    container: Container,
    task: Callable[[], Task],
    set_status: Callable[[TaskStatus], None],
) -> Detail:
    """Return what to report about the end. `task` returns the task as it is now: a rollback ends its extra time."""
    detail = Detail(container=ContainerStatus(container_id=container.id))
    if container.state.status != RunStatus.RUNNING:
        return detail
    await drain(spec, task, parts.network.connections)
    # before the signal, at which a server closes its port
    is_worker = task().job_time_ns and await parts.network.listening_ports(task().id) == frozenset()
    loop = asyncio.get_running_loop()
    began_at = loop.time()

    async def let_it_finish() -> None:
        while (left_seconds := began_at + task().job_time_ns / SECOND_NS - loop.time()) > 0:
            set_status(replace(task().status, message=FINISHING_TEXT, cause=TaskCause.FINISHING))
            await asyncio.sleep(min(POLL_SECONDS, left_seconds))

    # it may have been removed in the meantime (`docker rm --force`), which also means it has stopped
    with contextlib.suppress(NotFound):
        killed_after_seconds = await parts.engine.stop(container.id, overtime=let_it_finish if is_worker else None)
        code = (await parts.engine.wait(container.id)).code
        detail = Detail(container=ContainerStatus(container_id=container.id, exit_code=-1 if code is None else code))
        if killed_after_seconds:
            detail = replace(detail, err=killed_text(killed_after_seconds), cause=TaskCause.OUT_OF_GRACE)
    return detail
