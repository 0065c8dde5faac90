"""`/services/{id}/logs` and `/tasks/{id}/logs`: output of tasks on any node.

Output that exists when the request arrives is sorted by time. Later output is sent as it arrives.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from operator import itemgetter

from aiohttp import web

from shoal.api.context import CONTEXT, ApiContext
from shoal.api.log_order import merge_by_time, resume_after
from shoal.api.requests import read_object, require_manager
from shoal.api.routing import Route, api_version
from shoal.api.streams import (
    LogRequest,
    format_line,
    read_log_request,
    run_until_gone,
    stream_response,
    warning_line,
)
from shoal.core.tasks.container_config import logged_config
from shoal.engine.runtime.log_options import log_details
from shoal.errors import ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.manager.lookup import find_service, find_task
from shoal.model.base import replace
from shoal.model.containers.container import LogLine
from shoal.model.objects import Node, NodeDescription, Task
from shoal.model.states import TaskState
from shoal.store.feed import Follower
from shoal.store.view import View

# chunks of output buffered for a slow client; when the queue is full, reading the tasks' logs pauses
QUEUE_PIECES = 256
# log streams being opened at the same time, per node; streams that are open already don't count
MAX_STREAMS_OPENING_PER_NODE = 32
RETRY_FIRST_SECONDS = 0.5
MAX_RETRY_SECONDS = 5.0
# without stdout and stderr Docker answers 500 for a service and 400 for a container
NO_STREAM = ShoalError


async def service_logs(request: web.Request) -> web.StreamResponse:
    """Stream the output of a service's tasks, with `follow` including tasks that start later."""
    wanted = read_log_request(request, no_stream=NO_STREAM)
    view, service = await read_object(request, find_service)
    container = service.spec.task_template.container_spec
    follower = require_manager(request).store.follow("task") if wanted.options.follow else None
    tasks = view.tasks_of_service(service.id)
    return await _stream(request, wanted, tasks, container is not None and container.tty, follower, service.id)


async def task_logs(request: web.Request) -> web.StreamResponse:
    """Stream the output of one task."""
    wanted = read_log_request(request, no_stream=NO_STREAM)
    view, task = await read_object(request, find_task)
    return await _stream(request, wanted, (task,), _has_terminal(view, task), None, "")


def _has_terminal(view: View, task: Task) -> bool:
    revision = view.revision(task.service_id, task.spec_version)
    container = revision.spec.task_template.container_spec if revision is not None else None
    return container is not None and container.tty


def _has_output(task: Task) -> bool:
    """Return whether a task can have output: its container is running or has run.

    Tasks that are about to start are excluded because following a container that isn't running ends at once.
    """
    return bool(task.node_id) and task.status.state >= TaskState.RUNNING and task.status.state != TaskState.REJECTED


async def _stream(
    request: web.Request,
    wanted: LogRequest,
    tasks: tuple[Task, ...],
    has_terminal: bool,
    follower: Follower | None,
    service_id: str,
) -> web.StreamResponse:
    response = stream_response(api_version(request), multiplexed=not has_terminal)
    await response.prepare(request)
    store = require_manager(request).store
    merger = _LogMerger(request.app[CONTEXT], wanted, lambda: store.view, multiplexed=not has_terminal)
    selected = [task for task in tasks if _has_output(task)]
    await run_until_gone(request, merger.run(response, selected, follower, service_id))
    return response


def _details_of(task: Task, view: View) -> dict[str, str]:
    """Return what `--details` shows for the lines of a task."""
    revision, node = view.revision(task.service_id, task.spec_version), view.get(Node, task.node_id)
    description = node.description if node is not None else NodeDescription()
    selected = log_details(logged_config(task, revision, description)) if revision is not None else {}
    return selected | {
        "com.docker.swarm.node.id": task.node_id,
        "com.docker.swarm.service.id": task.service_id,
        "com.docker.swarm.task.id": task.id,
    }


class _LogMerger:
    """Combines the logs of several tasks into one response. Followed output passes through a bounded queue."""

    def __init__(self, context: ApiContext, wanted: LogRequest, view: Callable[[], View], *, multiplexed: bool) -> None:
        self._context = context
        self._wanted = wanted
        self._view = view
        # by task id
        self._details: dict[str, dict[str, str]] = {}
        self._multiplexed = multiplexed
        self._queue: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue(QUEUE_PIECES)
        self._readers: dict[str, asyncio.Task[None]] = {}
        self._turns: defaultdict[str, asyncio.Semaphore] = defaultdict(
            partial(asyncio.Semaphore, MAX_STREAMS_OPENING_PER_NODE)
        )
        # nodes that do not answer
        self._missing: set[str] = set()
        # by task id, the time of the last line sent; 0 if there was none
        self._last_ns: dict[str, int] = {}

    async def run(
        self, response: web.StreamResponse, tasks: list[Task], follower: Follower | None, service_id: str
    ) -> None:
        """Send the output of `tasks`, and with a `follower` also that of later tasks."""
        follows = self._wanted.options.follow
        if not follows or self._wanted.options.tail != 0:
            histories = merge_by_time([self._history(task) for task in tasks], lambda item: item[1].at_ns)
            async with aclosing(histories):
                async for task, line in histories:
                    await response.write(self._format(task, line))
        if not follows:
            return
        async with asyncio.TaskGroup() as group:
            writer = group.create_task(self._write_queued(response))
            self._start(group, tasks)
            if follower is not None:
                await self._follow(group, follower, service_id)
            await self._wait_until_sent()
            writer.cancel()

    async def _history(self, task: Task) -> AsyncGenerator[tuple[Task, LogLine], None]:
        """Yield a task's existing output, or a warning if its node does not answer."""
        lines = self._context.task_logs(task, replace(self._wanted.options, follow=False))
        try:
            async with self._turns[task.node_id]:
                line = None if task.node_id in self._missing else await anext(lines, None)
            while line is not None:
                self._last_ns[task.id] = line.at_ns
                yield task, line
                line = await anext(lines, None)
            if task.node_id not in self._missing:
                self._last_ns.setdefault(task.id, 0)
        except ShoalError as error:
            warning = self._warning_of(task, error)
            if warning is not None:
                yield task, warning
        finally:
            if isinstance(lines, AsyncGenerator):
                await lines.aclose()

    def _format(self, task: Task, line: LogLine) -> bytes:
        if self._wanted.details and task.id not in self._details:
            self._details[task.id] = _details_of(task, self._view())
        return format_line(line, self._wanted, self._details.get(task.id), multiplexed=self._multiplexed)

    def _warning_of(self, task: Task, error: ShoalError) -> LogLine | None:
        """Return a warning about missing output, or None if there was one about the same node."""
        if isinstance(error, Unavailable):
            if task.node_id in self._missing:
                return None
            self._missing.add(task.node_id)
        return warning_line(error.message, self._context.clock.now_ns())

    def _start(self, group: asyncio.TaskGroup, tasks: list[Task]) -> None:
        for task in tasks:
            if task.id not in self._readers:
                self._readers[task.id] = group.create_task(self._read(task))

    async def _follow(self, group: asyncio.TaskGroup, follower: Follower, service_id: str) -> None:
        """Start readers for new tasks until the client disconnects."""
        while True:
            batch = await follower.wait()
            changed = [change.new for change in batch.changes if isinstance(change.new, Task)]
            if batch.gap:
                manager = self._context.manager()
                changed = list(manager.store.view.tasks_of_service(service_id)) if manager is not None else []
            started = [task for task in changed if task.service_id == service_id and _has_output(task)]
            for task in started:
                if task.id not in self._readers:
                    # a new task's log is wanted from its beginning, whatever `tail` or `since` the client gave
                    self._last_ns.setdefault(task.id, 0)
            self._start(group, started)

    async def _read(self, task: Task) -> None:
        """Follow a task's output, reconnecting while its node does not answer."""
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        while not await self._read_to_the_end(task, backoff):
            await asyncio.sleep(backoff.next_delay_seconds())
            manager = self._context.manager()
            if manager is None or manager.store.view.get(Task, task.id) is None:
                return

    async def _read_to_the_end(self, task: Task, backoff: Backoff) -> bool:
        """Forward output until its end; return False if the node does not answer."""
        options = resume_after(self._wanted.options, self._last_ns.get(task.id), self._context.clock.now_ns())
        order_ns = 0
        try:
            async for line in self._context.task_logs(task, options):
                self._last_ns[task.id] = line.at_ns
                self._missing.discard(task.node_id)
                backoff.reset()
                # keep the task's own order even if its node's clock is set back
                order_ns = max(order_ns, line.at_ns)
                await self._queue.put((order_ns, self._format(task, line)))
        except ShoalError as error:
            warning = self._warning_of(task, error)
            if warning is not None:
                await self._queue.put((warning.at_ns, self._format(task, warning)))
            return not isinstance(error, Unavailable)
        return True

    async def _wait_until_sent(self) -> None:
        """Wait until all readers have finished and everything has been sent."""
        if self._readers:
            await asyncio.wait(self._readers.values())
        await self._queue.join()

    async def _write_queued(self, response: web.StreamResponse) -> None:
        """Send queued output. What is queued at the same time is sorted by time, but no line waits for others."""
        while True:
            pieces = [await self._queue.get()]
            while not self._queue.empty():
                pieces.append(self._queue.get_nowait())
            pieces.sort(key=itemgetter(0))
            await response.write(b"".join(piece for _, piece in pieces))
            for _ in pieces:
                self._queue.task_done()


ROUTES = (
    Route("GET", "/services/{id}/logs", service_logs),
    Route("GET", "/tasks/{id}/logs", task_logs),
)
