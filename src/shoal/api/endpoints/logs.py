"""The logs of tasks, services and stacks, from any node.

Output that exists when the request arrives is sorted by time. Later output is sent as it arrives. That of
removed tasks is included only with `removed=1`, because Docker's client fails on a line whose task it can't inspect.

With `grep`, each node searches its own files. With `merged=1`, only warnings go to standard error.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from aiohttp import web

from shoal.api.context import CONTEXT, ApiContext
from shoal.api.log_order import Batch, SourceOrder, joined, merge_by_time, resume_after
from shoal.api.requests import flag, read_object, read_view, require_manager
from shoal.api.routing import Route, api_version
from shoal.api.streams import (
    LogRequest,
    details_prefix,
    each_formatted,
    read_log_request,
    run_until_gone,
    stream_response,
    warning_line,
)
from shoal.api.views.shared import time_text
from shoal.core.dispatch.ingress import awaits_health
from shoal.core.tasks.container_config import logged_config
from shoal.engine.runtime.log_options import log_details
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.language.stack_labels import NAMESPACE_LABEL, SEARCHED_HEADER
from shoal.lib.backoff import Backoff
from shoal.manager.lookup import find_service, find_task
from shoal.model.base import replace
from shoal.model.containers.container import SERVICE_NAME_LABEL, ArchivedLine, LogLine, LogSearch
from shoal.model.objects import Node, NodeDescription, Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.tokens import READ
from shoal.store.feed import Follower
from shoal.store.view import View

# batches of output buffered for a slow client; when the queue is full, reading the tasks' logs pauses
QUEUE_BATCHES = 16
# log streams being opened at the same time, per node; streams that are open already don't count
MAX_STREAMS_OPENING_PER_NODE = 32
RETRY_FIRST_SECONDS = 0.5
MAX_RETRY_SECONDS = 5.0
# without stdout and stderr Docker answers 500 for a service and 400 for a container
NO_STREAM = ShoalError
MAX_SEARCHED_CHARACTERS = 1000
MAX_CONTEXT_LINES = 1000
_TIME = attrgetter("at_ns")
_OWNER = attrgetter("task_id", "service_id", "slot", "service_name")


async def service_logs(request: web.Request) -> web.StreamResponse:
    """Stream the output of a service's tasks, with `follow` including tasks that start later."""
    wanted = _read_request(request, NO_STREAM)
    _, service = await read_object(request, find_service)
    container = service.spec.task_template.container_spec
    return await _stream(request, wanted, container is not None and container.tty, lambda each: each.id == service.id)


async def stack_logs(request: web.Request) -> web.StreamResponse:
    """Stream the output of a stack's services, or of those named in `service`."""
    wanted, stack = _read_request(request, InvalidArgument), request.match_info["name"]
    view = await read_view(request)
    present = {each.spec.name for each in view.services() if each.spec.labels.get(NAMESPACE_LABEL) == stack}
    if not present:
        raise NotFound(f"nothing found in stack: {stack}")
    names = {each if each in present else f"{stack}_{each}" for each in request.query.getall("service", [])}
    if unknown := names - present:
        raise NotFound(f"stack {stack} has no service {min(unknown)}: it has {', '.join(sorted(present))}")

    def selects(service: Service) -> bool:
        return service.spec.name in names if names else service.spec.labels.get(NAMESPACE_LABEL) == stack

    return await _stream(request, wanted, False, selects, whole_stack="" if names else stack)


async def task_logs(request: web.Request) -> web.StreamResponse:
    """Stream the output of one task."""
    wanted = _read_request(request, NO_STREAM)
    view, task = await read_object(request, find_task)
    return await _stream(request, wanted, _has_terminal(view, task), lambda _service: False, task)


def _read_request(request: web.Request, no_stream: type[ShoalError]) -> LogRequest:
    wanted = read_log_request(request, no_stream=no_stream)
    options = replace(wanted.options, search=_read_search(request))
    return replace(wanted, options=options, only_stream="stdout" if flag(request, "merged") else "")


def _read_search(request: web.Request) -> LogSearch | None:
    text, context = request.query.get("grep", ""), request.query.get("context", "0")
    if not text:
        return None
    if len(text) > MAX_SEARCHED_CHARACTERS or "\n" in text:
        raise InvalidArgument(f"grep: search for a part of one line, of at most {MAX_SEARCHED_CHARACTERS} characters")
    if not (context.isascii() and context.isdecimal() and len(context) < 9 and int(context) <= MAX_CONTEXT_LINES):
        raise InvalidArgument(f"context: give a number of lines from 0 to {MAX_CONTEXT_LINES}")
    return LogSearch(text=text, ignores_case=flag(request, "ignoreCase"), context_lines=int(context))


def _has_terminal(view: View, task: Task) -> bool:
    revision = view.revision(task.service_id, task.spec_version)
    container = revision.spec.task_template.container_spec if revision is not None else None
    return container is not None and container.tty


def _has_output(task: Task) -> bool:
    """Return whether a task can have output: its container is running, healthy or not, or has run.

    Tasks that are about to start are excluded because following a container that isn't running ends at once.
    """
    has_run = task.status.state >= TaskState.RUNNING and task.status.state != TaskState.REJECTED
    return bool(task.node_id) and (has_run or awaits_health(task))


async def _stream(
    request: web.Request,
    wanted: LogRequest,
    has_terminal: bool,
    selects: Callable[[Service], bool],
    only_task: Task | None = None,
    whole_stack: str = "",
) -> web.StreamResponse:
    response = stream_response(api_version(request), multiplexed=not has_terminal)
    if wanted.options.search is not None:
        response.headers[SEARCHED_HEADER] = "true"
    await response.prepare(request)
    store = require_manager(request).store
    follower = store.follow("task") if wanted.options.follow and only_task is None else None
    service_ids = tuple(each.id for each in store.view.services() if selects(each))
    tasks = [only_task] if only_task else [task for each in service_ids for task in store.view.tasks_of_service(each)]
    archived = _Archived(service_ids, whole_stack) if service_ids and flag(request, "removed") else None
    merger = _LogMerger(request.app[CONTEXT], wanted, lambda: store.view, archived, multiplexed=not has_terminal)
    await run_until_gone(request, merger.run(response, list(filter(_has_output, tasks)), follower, selects))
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


def _deletion_warning(node: str, at_ns: int) -> LogLine:
    limits = "see its task-log-max-age, task-log-max-size and free disk space"
    return warning_line(f"node {node} has deleted logs of removed tasks up to {time_text(at_ns)} ({limits})", at_ns)


class _Archived(NamedTuple):
    """Whose removed tasks count: those of some services, and of all others that a stack has had."""

    service_ids: tuple[str, ...]
    stack: str


class _LogMerger:
    """Combines the logs of several tasks into one response. Followed output passes through a bounded queue."""

    def __init__(
        self,
        context: ApiContext,
        wanted: LogRequest,
        view: Callable[[], View],
        archived: _Archived | None,
        *,
        multiplexed: bool,
    ) -> None:
        self._archived = archived
        self._context = context
        self._wanted = wanted
        self._view = view
        # by task id
        self._details: dict[str, bytes] = {}
        self._multiplexed = multiplexed
        self._queue: asyncio.Queue[Batch] = asyncio.Queue(QUEUE_BATCHES)
        self._readers: dict[str, asyncio.Task[None]] = {}
        self._opening: defaultdict[str, asyncio.Semaphore] = defaultdict(
            partial(asyncio.Semaphore, MAX_STREAMS_OPENING_PER_NODE)
        )
        # nodes that do not answer
        self._missing: set[str] = set()
        # by task id, the time of the last line sent; 0 if there was none
        self._last_ns: dict[str, int] = {}

    async def run(
        self,
        response: web.StreamResponse,
        tasks: list[Task],
        follower: Follower | None,
        selects: Callable[[Service], bool],
    ) -> None:
        """Send the output of `tasks`, and with a `follower` also that of later tasks."""
        follows = self._wanted.options.follow
        if not follows or self._wanted.options.tail != 0:
            archives = [self._archive(node, self._archived) for node in self._view().nodes() if self._archived]
            async with aclosing(merge_by_time([*archives, *map(self._history, tasks)])) as histories:
                async for lines in histories:
                    await response.write(lines)
        if not follows:
            return
        async with asyncio.TaskGroup() as group:
            writer = group.create_task(self._write_queued(response))
            self._start(group, tasks)
            if follower is not None:
                await self._follow(group, follower, selects)
            await self._wait_until_sent()
            writer.cancel()

    async def _history(self, task: Task) -> AsyncGenerator[Batch, None]:
        """Yield a task's existing output, or a warning if its node does not answer."""
        batches, order = self._context.task_logs(task, replace(self._wanted.options, follow=False)), SourceOrder()
        try:
            async with self._opening[task.node_id]:
                lines = None if task.node_id in self._missing else await anext(batches, None)
            while lines is not None:
                self._last_ns[task.id] = lines[-1].at_ns
                yield order.batch(map(_TIME, lines), self._formatted(task, lines))
                lines = await anext(batches, None)
            if task.node_id not in self._missing:
                self._last_ns.setdefault(task.id, 0)
        except ShoalError as error:
            if warning := self._warning_of(task, error):
                yield order.batch([warning.at_ns], self._formatted_warning(task, warning))
        finally:
            if isinstance(batches, AsyncGenerator):
                await batches.aclose()

    async def _archive(self, node: Node, archived: _Archived) -> AsyncGenerator[Batch, None]:
        """Yield the output of a node's removed tasks, and warnings about what is missing."""
        context, manager, options = self._context, self._context.manager(), self._wanted.options
        if manager is None or node.id == context.node_id:
            batches = context.engine.log_archive.read(archived.service_ids, options, archived.stack)
        else:
            batches = manager.remote_containers.archived_logs(node.id, archived.service_ids, options, archived.stack)
        nobody, order = Task(id="", service_id=archived.service_ids[0], spec_version=0, node_id=node.id), SourceOrder()
        try:
            async for items in batches:
                # a task that was removed just now has been read from its container
                if unseen := [item for item in items if not self._last_ns.get(item.task_id)]:
                    times_ns = (item.line.at_ns if item.line else item.at_ns for item in unseen)
                    yield order.batch(times_ns, self._formatted_archived(nobody, node_name(node, node.id), unseen))
        except ShoalError as error:
            if warning := self._warning_of(nobody, error):
                yield order.batch([warning.at_ns], self._formatted_warning(nobody, warning))

    def _formatted_archived(self, nobody: Task, node: str, items: Sequence[ArchivedLine]) -> list[bytes]:
        formatted = []
        for (task_id, service_id, slot, service_name), of_task in groupby(items, _OWNER):
            task = replace(nobody, id=task_id, service_id=service_id, slot=slot)
            if task_id:
                formatted += self._formatted(task, [item.line for item in of_task if item.line], service_name)
                continue
            for item in of_task:
                formatted += self._formatted_warning(task, _deletion_warning(node, item.at_ns), service_name)
        return formatted

    def _formatted(self, task: Task, lines: Sequence[LogLine], service_name: str = "") -> list[bytes]:
        if task.id not in self._details:
            self._details[task.id] = self._details_prefix(task, service_name)
        return each_formatted(lines, self._wanted, self._details[task.id], multiplexed=self._multiplexed)

    def _formatted_warning(self, task: Task, warning: LogLine, service_name: str = "") -> list[bytes]:
        """It stays on standard error, where no filter of the log hides it."""
        request, details = replace(self._wanted, only_stream=""), self._details_prefix(task, service_name)
        return each_formatted([warning], request, details, multiplexed=self._multiplexed)

    def _details_prefix(self, task: Task, service_name: str) -> bytes:
        """Shoal's command also gets what it couldn't look up of a removed task or service."""
        if not self._wanted.details:
            return b""
        details = _details_of(task, self._view())
        if self._archived is not None:
            details["com.docker.swarm.task.slot"] = str(task.slot)
        if service_name:
            details[SERVICE_NAME_LABEL] = service_name
        return details_prefix(details)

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

    async def _follow(self, group: asyncio.TaskGroup, follower: Follower, selects: Callable[[Service], bool]) -> None:
        """Start readers for new tasks until the client disconnects."""
        while True:
            batch = await follower.wait()
            changed = [change.new for change in batch.changes if isinstance(change.new, Task)]
            view = self._view()
            with_output = filter(_has_output, view.find(Task) if batch.gap else changed)
            started = [task for task in with_output if (service := view.service(task.service_id)) and selects(service)]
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
        order = SourceOrder()
        try:
            async for lines in self._context.task_logs(task, options):
                self._last_ns[task.id] = lines[-1].at_ns
                self._missing.discard(task.node_id)
                backoff.reset()
                await self._queue.put(order.batch(map(_TIME, lines), self._formatted(task, lines)))
        except ShoalError as error:
            if warning := self._warning_of(task, error):
                await self._queue.put(order.batch([warning.at_ns], self._formatted_warning(task, warning)))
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
            batches = [await self._queue.get()]
            while not self._queue.empty():
                batches.append(self._queue.get_nowait())
            await response.write(joined(batches))
            for _ in batches:
                self._queue.task_done()


ROUTES = (
    Route("GET", "/shoal/stacks/{name}/logs", stack_logs, READ),
    Route("GET", "/services/{id}/logs", service_logs, READ),
    Route("GET", "/tasks/{id}/logs", task_logs, READ),
)
