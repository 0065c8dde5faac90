"""Finds the container or exec a request names: on this node or, on a manager, on any node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from shoal.api.context import CONTEXT, ApiContext, ManagerView
from shoal.api.requests import QUORUM_PERIOD_SECONDS
from shoal.core.members.primary import primary_of
from shoal.core.tasks.reachability import is_down
from shoal.engine.handles import ContainerHandle, ExecHandle, LocalContainer, LocalExec
from shoal.engine.protocol import Engine
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.manager.lookup import find_container
from shoal.model.containers.container import TASK_ID_LABEL
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState
from shoal.store.view import View

SHORT_ID_CHARACTERS = 12


@asynccontextmanager
async def open_container(
    request: web.Request, *, or_service: bool = False, needs_state: bool = True
) -> AsyncIterator[ContainerHandle]:
    """Open the container named in the path for the duration of the request.

    `or_service`: the name of a service stands for its primary, or else its running task with the lowest slot.
    `needs_state`: if not, the state of a container on another node may be outdated, which saves asking for it.

    Raises:
        NotFound: `No such container: …`.
        InvalidArgument: the reference is a prefix of several ids.
        Unavailable: the container's node does not answer.
    """
    context = request.app[CONTEXT]
    reference = request.match_info["id"]
    # before prefixes of ids, which a name such as `db` may also be
    if or_service and (task_id := await _task_of_service(context, reference)):
        reference = task_id
    try:
        local = _local_container(context.engine, reference)
    except NotFound:
        manager = context.manager()
        if manager is None:
            raise
    else:
        yield local
        return
    task = _task_named_by_id(manager.store.view, reference) or find_container(await _latest_view(manager), reference)
    if not task.node_id:
        raise NotFound(f"No such container: {reference}: its task has not been assigned to a node yet")
    if task.node_id == context.node_id:
        if reference.endswith(f".{task.id}"):
            # the container has been renamed since: its task name no longer refers to it
            raise NotFound(f"No such container: {reference}")
        yield _local_container(context.engine, task.id)
        return
    async with manager.remote_containers.container(task.node_id, task.id, needs_state) as remote:
        yield remote


def _task_named_by_id(view: View, reference: str) -> Task | None:
    """Return the running task that a reference would also name in a later view, which takes two round trips to get."""
    try:
        task = find_container(view, reference)
    except ShoalError:
        return None
    container_id = task.status.container.container_id if task.status.container is not None else ""
    is_container_id = len(reference) >= SHORT_ID_CHARACTERS and container_id.startswith(reference)
    is_running = task.is_wanted and task.status.state == TaskState.RUNNING and not is_down(view.node(task.node_id))
    return task if is_running and (is_container_id or reference.endswith(task.id)) else None


async def _task_of_service(context: ApiContext, name: str) -> str:
    manager = context.manager()
    service = manager.store.view.by_name(Service, name) if manager is not None else None
    if manager is None or service is None or any(each.config.name == name for each in context.engine.list()):
        return ""
    return first_running_task(await _latest_view(manager), service).id


def first_running_task(view: View, service: Service) -> Task:
    """Return the task that a service's name stands for. Raises Conflict."""
    name = service.spec.name
    tasks = [task for task in view.tasks_of_service(service.id) if not is_down(view.node(task.node_id))]
    running = [task for task in tasks if task.status.state == TaskState.RUNNING]
    if not running:
        raise Conflict(f"service {name} has no running task: see `shoal service ps {name}`")
    if (primary := primary_of(view, service.id)) is not None:
        return primary
    return min(running, key=lambda task: (not task.is_wanted, task.withheld, task.slot, task.meta.created_version))


def _local_container(engine: Engine, reference: str) -> LocalContainer:
    """Return a container of this node by id, name or task id. Raises NotFound."""
    try:
        return LocalContainer(engine, reference)
    except NotFound:
        for container in engine.list():
            if container.config.labels.get(TASK_ID_LABEL) == reference:
                return LocalContainer(engine, container.id)
        raise


async def _latest_view(manager: ManagerView) -> View:
    """Return this manager's view, brought up to date first if a quorum answers quickly."""
    with contextlib.suppress(TimeoutError, ShoalError):
        async with asyncio.timeout(QUORUM_PERIOD_SECONDS):
            await manager.store.barrier()
    return manager.store.view


@asynccontextmanager
async def open_exec(request: web.Request) -> AsyncIterator[ExecHandle]:
    """Open the exec named in the path. Raises like `open_container`, with `No such exec instance: …`."""
    context = request.app[CONTEXT]
    exec_id = request.match_info["id"]
    try:
        local = LocalExec(context.engine, exec_id)
    except NotFound:
        manager = context.manager()
        if manager is None:
            raise
    else:
        yield local
        return
    async with manager.remote_containers.command(exec_id) as remote:
        yield remote
