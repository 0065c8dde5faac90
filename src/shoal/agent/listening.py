"""Watches on which TCP ports a task's container listens.

It asks the kernel instead of connecting, so the application logs nothing. The kernel sends no event for a new
listener, so this polls: often at first, then more and more rarely.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable

from shoal.agent.http_ports import HttpPorts, RequestTask
from shoal.core.services.kinds import MAX_FINISHING_NS
from shoal.core.settings.service import PRIMARY, is_routed
from shoal.core.tasks.listening import (
    IMAGE_PORT,
    MAX_PORTS_REPORTED,
    OPENING_NS,
    found_port,
    ports_to_try,
    reported_ports,
    resolved,
    route_ports,
    target_ports,
    waiting_message,
)
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Task, TaskStatus
from shoal.model.routes import HTTP_PORT
from shoal.model.specs import ServiceSpec
from shoal.model.states import Lifetime, TaskCause

# the pause between two polls, as a share of the time since the first
POLL_SHARE = 0.02
MIN_WAITING_POLL_SECONDS = 0.025
MIN_WATCHING_POLL_SECONDS = 0.2
MIN_SERVER_POLL_SECONDS = 1.0
MAX_POLL_SECONDS = 5.0
# for a task that serves, which rarely opens or closes a port
SERVING_POLL_SECONDS = 30.0
# A route may be corrected to a port that has opened since. Young tasks are watched closely for that.
YOUNG_POLL_SHARE = 0.1
MAX_OTHER_REPORTS = 20
# A port that was open for so long is no part of the start. Even if it closes, a successor must open it.
LASTING_SECONDS = 300.0


class PortWatch:
    """Records in a task's status where it listens.

    Args:
        read: returns the open ports of a task, by its id and whether it has routes; None if they can't be read.
        task: returns the task as it is now.
    """

    def __init__(
        self,
        spec: ServiceSpec,
        read: Callable[[str, bool], Awaitable[frozenset[int] | None]],
        request: RequestTask,
        task: Callable[[], Task],
        set_status: Callable[[TaskStatus], None],
    ) -> None:
        self._targets = frozenset(target_ports(spec, task().exposed_ports).values())
        self._has_routes = is_routed(spec.labels)
        # A health check doesn't show that the route's port is right. Only a standby may keep that port closed.
        self._required = frozenset[int]() if PRIMARY.is_set(spec.labels) else route_ports(spec)
        self._first_opened_at = math.inf
        self._http_ports = HttpPorts(spec, request)
        self._other_reports_left = MAX_OTHER_REPORTS if self._has_routes else 0
        self._read = read
        self._task = task
        self._set_status = set_status
        # lacks the ports that an earlier daemon has reported, which count as lasting
        self._opened_at: dict[int, float] = {}

    async def wait(self, is_running: Callable[[], bool], is_healthy: bool = False) -> None:
        """Return when the task listens on its awaited ports, has had its time for that, or has exited."""
        task, loop = self._task(), asyncio.get_running_loop()
        awaited, began_at, opened_at = frozenset(task.awaited_ports), loop.time(), math.inf
        if is_healthy:
            awaited &= self._required if task.ports_timeout_ns is None else frozenset()
        while awaited and is_running() and (ports := await self.poll()) is not None:
            missing, waited_seconds = resolved(awaited, self._task()) - ports, loop.time() - began_at
            is_late = task.ports_timeout_ns is not None and waited_seconds * SECOND_NS >= task.ports_timeout_ns
            opened_at = min(opened_at, loop.time()) if ports else math.inf
            # nobody has to keep a Dockerfile's EXPOSE up to date
            has_moved = task.are_ports_of_image and (loop.time() - opened_at) * SECOND_NS >= OPENING_NS
            if not missing or is_late or has_moved:
                return
            others = ports - awaited
            cause = TaskCause.LISTENS_ELSEWHERE if others else TaskCause.NOT_LISTENING
            self._set_status(replace(self._task().status, message=waiting_message(missing, others), cause=cause))
            await asyncio.sleep(_pause_seconds(waited_seconds, MIN_WAITING_POLL_SECONDS))

    async def follow(self) -> None:
        """Keep the status current, so that no successor waits for a port that was open only for a while."""
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        while self._task().status.lifetime == Lifetime.MAY_FINISH:
            # a server that exits with 0, as PostgreSQL does when it is told to stop, must come back
            seconds = loop.time() - began_at
            if self._targets or seconds * SECOND_NS > MAX_FINISHING_NS or await self._read(self._task().id, False):
                self._set_status(replace(self._task().status, lifetime=Lifetime.ENDLESS))
            await asyncio.sleep(_pause_seconds(seconds, MIN_SERVER_POLL_SECONDS))
        while (ports := await self.poll()) is not None:
            task = self._task()
            targets = resolved(self._targets, task)
            pause_seconds = _pause_seconds(loop.time() - began_at, MIN_WATCHING_POLL_SECONDS)
            is_sure = not self._is_searching(task) or task.status.exposed_port == HTTP_PORT
            is_serving = (is_sure and targets <= ports) or (targets & ports and pause_seconds == MAX_POLL_SECONDS)
            await asyncio.sleep(self._serving_pause_seconds(loop.time() - began_at) if is_serving else pause_seconds)

    async def close(self) -> None:
        await self._http_ports.close()

    async def poll(self) -> frozenset[int] | None:
        """Read and return the open ports; None if no client is sent to the task, or they can't be read."""
        ports = await self._read(self._task().id, self._has_routes) if self._targets else None
        if ports is None:
            return None
        task = await self._with_found_port(ports)
        targets, known = resolved(self._targets, task), task.status.listening_ports
        now, reported = asyncio.get_running_loop().time(), targets.intersection(known or ())
        self._opened_at |= dict.fromkeys((targets & ports) - reported, now)
        used = ports | {port for port in reported if self._opened_at.get(port, -math.inf) + LASTING_SECONDS <= now}
        # Each report is a write to the log, and other ports than the targets may come and go all the time.
        # A task that has closed them all is broken or ending, which must not lower the bar for its successor.
        has_moved = task.status != self._task().status
        if not known or has_moved or (task.is_wanted and targets & ports and targets & used != reported):
            dropped = tuple(sorted(reported.union(task.status.dropped_ports) - used))
            self._set_status(replace(task.status, listening_ports=reported_ports(used, targets), dropped_ports=dropped))
        elif not reported and not ports.issubset(known) and len(known) < MAX_PORTS_REPORTED:
            # its route may be corrected to any of these
            self._set_status(replace(task.status, listening_ports=reported_ports(ports.union(known), targets)))
        elif self._other_reports_left and task.is_wanted and targets & ports and reported_ports(used, targets) != known:
            self._other_reports_left -= 1
            self._set_status(replace(task.status, listening_ports=reported_ports(used, targets)))
        return ports

    def _serving_pause_seconds(self, age_seconds: float) -> float:
        if not self._has_routes:
            return SERVING_POLL_SECONDS
        return min(max(age_seconds * YOUNG_POLL_SHARE, MIN_SERVER_POLL_SECONDS), SERVING_POLL_SECONDS)

    def _is_searching(self, task: Task) -> bool:
        return task.status.finds_its_port and IMAGE_PORT in self._targets

    async def _with_found_port(self, ports: frozenset[int]) -> Task:
        """Return the task as it is after the requests, with the port for routes that name none."""
        task = self._task()
        if not ports or not task.status.finds_its_port:
            return task
        if not self._is_searching(task):
            # should its label be removed, the port stays
            return replace(
                task, status=replace(task.status, exposed_port=found_port(task, ports, self._required & ports))
            )
        now = asyncio.get_running_loop().time()
        self._first_opened_at = min(self._first_opened_at, now)
        candidates = ports_to_try(task, ports, round((now - self._first_opened_at) * SECOND_NS))
        http_ports = tuple(sorted(await self._http_ports.among(task, candidates)))
        task = self._task()
        status = replace(task.status, exposed_port=found_port(task, ports, http_ports), http_ports=http_ports)
        return replace(task, status=status)


def _pause_seconds(elapsed_seconds: float, least_seconds: float) -> float:
    return min(max(elapsed_seconds * POLL_SHARE, least_seconds), MAX_POLL_SECONDS)
