"""The asynchronous interface of a node's gateway. It exists while there are routes, or an earlier daemon's proxies.

The proxies are changed in a thread of their own, so that one that hangs holds up nothing else. Changes that come
meanwhile are merged.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import socket
import time
from collections.abc import Awaitable, Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol, TypeVar

import structlog

from shoal.core.paths.routes import GatewayPaths
from shoal.core.routes import task_load
from shoal.errors import ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.files import make_private_directory
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.lib.units import SECOND_NS
from shoal.model.monitoring import FULL_GATEWAY, HANGING_TASK, Problem
from shoal.model.routes import GatewayState, RouteTraffic
from shoal.network.routes.near_tasks import NearTasks
from shoal.network.routes.place import GatewayPlace
from shoal.network.routes.proxies import Proxies
from shoal.network.routes.supervisor import WAITING_SOCKET

_log = structlog.get_logger(__name__)

Result = TypeVar("Result")

# a slow proxy holds up the node's other changes no longer than this
PROMPT_SECONDS = 1.5
WATCH_SECONDS = 5.0
TRAFFIC_SECONDS = 5.0
LOAD_SECONDS = 2.0
# while requests wait for the successor of a task: how long its event streams may go on, and how often that is checked
STREAM_SECONDS, STREAM_POLL_SECONDS = 3.0, 0.25


class GatewayHost(Protocol):
    """What a gateway needs of its node."""

    def check_ports(self) -> None:
        """Raise Unavailable if a container has published port 80 or 443."""

    def set_open(self, is_open: bool) -> Awaitable[None]:
        """Let clients through the host's firewall to ports 80 and 443, or stop that."""

    def note_error(self, text: str) -> None:
        """Report why the gateway doesn't serve everything; empty if it does."""

    def note_waiting(self, service_id: str) -> None:
        """Report that a request waits for a task. It is repeated every second."""


class Gateway:
    def __init__(self, place: GatewayPlace, host: GatewayHost) -> None:
        self._place = place
        self._host = host
        self._proxies = Proxies(place)
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="gateway")
        # None: no manager has sent a state yet, so running processes are left alone
        self._wanted: GatewayState | None = None
        self._changed = asyncio.Event()
        self._settled = asyncio.Event()
        self._settled.set()
        self._is_failing = False
        self._error = ""
        self._backlogs: task_load.Backlogs = {}
        self._weight_limits: dict[tuple[str, str], int] = {}
        self._near_tasks = NearTasks()
        self._spilling: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._work: asyncio.Task[None] | None = None
        # by the ids of services
        self._stream_endings: dict[str, asyncio.Task[None]] = {}
        self._notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)

    async def start(self) -> None:
        """Adopt the processes of an earlier daemon, and follow changes."""
        await self._run(self._prepare)
        asyncio.get_running_loop().add_reader(self._notices.fileno(), self._read_notices)
        await self._host.set_open(self._proxies.is_listening)
        self._work = asyncio.create_task(supervise("gateway", self._follow), name="gateway")
        self._watching = asyncio.create_task(supervise("hanging tasks", self._avoid_hanging), name="hanging tasks")
        self._spilling = asyncio.create_task(supervise("load of routes", self._spill_over), name="load of routes")

    def set_paths(self, paths: GatewayPaths) -> None:
        before, self._near_tasks.paths = self._near_tasks.paths, paths
        if paths.paths.broken_numbers != before.paths.broken_numbers:
            self._backlogs = task_load.without_suspicions(self._backlogs)
        if before.paths.lossy_numbers - paths.paths.lossy_numbers:
            # what the loss has caused must not be blamed on the tasks once the link is good
            self._backlogs = {}
        if paths.paths != before.paths and self._wanted is not None:
            self._changed.set()

    async def serve(self, state: GatewayState) -> None:
        """Serve a state. Returns when it does, or soon if the proxy is slow, or at once if it is failing."""
        is_behind = self._is_failing or not self._settled.is_set()
        self._wanted = state
        self._begin_stream_endings(state)
        self._settled.clear()
        self._changed.set()
        if not is_behind:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PROMPT_SECONDS):
                    await self._settled.wait()

    async def wait_until_settled(self) -> None:
        """Wait until the proxy has taken the latest state or failed to, or the gateway is closed."""
        await self._settled.wait()

    async def traffic(self, service_ids: Collection[str] | None) -> list[RouteTraffic]:
        """Return the traffic of some services' routes; None: of all. Raises Unavailable."""
        try:
            async with asyncio.timeout(TRAFFIC_SECONDS):
                return await self._run(lambda: self._proxies.traffic(service_ids))
        except OSError as error:
            raise Unavailable(f"HAProxy doesn't answer: {error}") from error

    def problems(self) -> list[Problem]:
        """Return the tasks that hang, and whether new clients have to wait."""
        found = [
            Problem(kind=HANGING_TASK, about=task_id, lasted_ns=round(seconds * SECOND_NS))
            for task_id, seconds in sorted(task_load.reported_tasks(self._backlogs, time.monotonic()).items())
        ]
        if limit := self._proxies.reached_connection_limit:
            text = f"new clients wait, because it has the {limit} connections that its host's memory allows"
            found.append(Problem(kind=FULL_GATEWAY, text=text))
        return found

    def forget_backlogs(self, addresses: Collection[str]) -> None:
        """Judge the tasks of these routes anew, from the next reading on."""
        self._backlogs = {address: each for address, each in self._backlogs.items() if address not in addresses}

    async def close(self, remove: bool) -> None:
        """Stop. `remove`: end the processes, too."""
        await cancel_and_wait(self._work, self._watching, self._spilling, *self._stream_endings.values())
        self._settled.set()
        asyncio.get_running_loop().remove_reader(self._notices.fileno())
        self._notices.close()
        if remove:
            await self._host.set_open(False)
            self._host.note_error("")
        # also waits for a change that is under way, which uses the descriptors of the namespaces
        await self._run(self._remove if remove else lambda: None)
        self._thread.shutdown(wait=False)

    def _prepare(self) -> None:
        make_private_directory(self._place.directory)
        (self._place.directory / WAITING_SOCKET).unlink(missing_ok=True)
        descriptor = os.open(self._place.directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            self._notices.bind(f"/proc/self/fd/{descriptor}/{WAITING_SOCKET}")
        finally:
            os.close(descriptor)
        self._proxies.adopt()

    def _remove(self) -> None:
        self._proxies.remove()
        shutil.rmtree(self._place.directory, ignore_errors=True)

    def _read_notices(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._host.note_waiting(self._notices.recv(200).decode(errors="replace"))

    async def _follow(self) -> None:
        backoff = Backoff(first_seconds=0.05, max_seconds=WATCH_SECONDS)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_delay_seconds() if self._is_failing else WATCH_SECONDS):
                    await self._changed.wait()
            if self._wanted is None:
                continue
            if self._changed.is_set() or self._is_failing or await self._run(self._proxies.needs_change):
                self._changed.clear()
                chosen = self._near_tasks.choose(self._wanted, {address for address, _ in self._weight_limits})
                await self._apply(task_load.with_weight_limits(chosen, self._weight_limits))
            if not self._is_failing:
                backoff.reset()
            if not self._changed.is_set():
                self._settled.set()

    def _begin_stream_endings(self, state: GatewayState) -> None:
        service_ids = {route.service_id for route in state.routes.values() if route.ends_streams}
        for service_id in self._stream_endings.keys() - service_ids:
            self._stream_endings.pop(service_id).cancel()
        for service_id in service_ids - self._stream_endings.keys():
            self._stream_endings[service_id] = asyncio.create_task(self._end_streams(service_id), name="event streams")

    async def _end_streams(self, service_id: str) -> None:
        await asyncio.sleep(STREAM_SECONDS)
        while True:
            await self._run(lambda: self._proxies.end_streams((service_id,)))
            await asyncio.sleep(STREAM_POLL_SECONDS)

    async def _avoid_hanging(self) -> None:
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            routes = self._wanted.routes.values() if self._wanted is not None else ()
            replicated = {route.service_id for route in routes if len(route.targets) > 1}
            try:
                traffic = await self.traffic(replicated) if replicated else []
            except Unavailable:
                continue  # the node's check reports that
            now = time.monotonic()
            self._backlogs = {route.address: self._next_backlogs(route, now) for route in traffic}
            limits = task_load.weight_limits(self._backlogs, now)
            for address, task_id in limits.keys() - self._weight_limits.keys():
                _log.warning("avoiding a task that leaves requests unanswered", route=address, task=task_id)
            if limits != self._weight_limits:
                self._weight_limits = limits
                self._changed.set()

    def _next_backlogs(self, route: RouteTraffic, now_seconds: float) -> dict[str, task_load.Backlog]:
        """A task isn't to blame for the requests that a broken path has left unanswered."""
        unusable_ids = self._near_tasks.unusable_task_ids(route.address)
        counters = {task_id: traffic for task_id, traffic in route.tasks.items() if task_id not in unusable_ids}
        return task_load.next_backlogs(self._backlogs.get(route.address, {}), counters, now_seconds)

    async def _spill_over(self) -> None:
        while True:
            await asyncio.sleep(LOAD_SECONDS)
            service_ids = self._near_tasks.services_with_far_tasks
            try:
                traffic = await self.traffic(service_ids) if service_ids else []
            except Unavailable:
                continue  # the node's check reports that
            if self._near_tasks.note_traffic(traffic, time.monotonic()):
                self._changed.set()

    async def _apply(self, state: GatewayState) -> None:
        try:
            if not self._proxies.is_listening:
                self._host.check_ports()
            error = await self._run(lambda: self._proxies.apply(state))
            self._is_failing = False
        except (ShoalError, OSError) as failure:
            error = failure.message if isinstance(failure, ShoalError) else f"HAProxy takes no changes: {failure}"
            self._is_failing = True
        await self._host.set_open(self._proxies.is_listening)
        if error != self._error:
            self._error = error
            self._host.note_error(error)
            if error:
                _log.error("the gateway doesn't serve all routes", reason=error)

    async def _run(self, work: Callable[[], Result]) -> Result:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)
