"""Measures the services that scale by their load, and tells the leader when a request waits for one that sleeps."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple

from shoal.agent.monitoring import LeaderLink
from shoal.core.scaling.policy import PERIOD_SECONDS
from shoal.errors import ShoalError
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.monitoring import FromLeader, LoadReport, ServiceLoad, WakeServices, WatchLoad

# Requests come and go within milliseconds, so a report has the average of several checks.
LOOKS_PER_REPORT = 5


class TaskUse(NamedTuple):
    """A running task's processor time since its start, and its memory without what the kernel can drop."""

    service_id: str
    cpu_ns: int
    memory_bytes: int


class RouteUse(NamedTuple):
    """The requests for a service in this node's gateway: those in progress, and a counter of all so far."""

    in_progress: int
    total: int


# returns the tasks of some services that run and are healthy, by their containers' ids
MeasureTasks = Callable[[Collection[str]], Awaitable[Mapping[str, TaskUse]]]
# returns the requests of those of some services that have routes, by service id. Raises ShoalError
CountRequests = Callable[[Collection[str]], Awaitable[Mapping[str, RouteUse]]]


class LoadMeter:
    """Does nothing while every service that scales by load sleeps, or there is none."""

    def __init__(self, leader: LeaderLink, measure: MeasureTasks, count: CountRequests) -> None:
        self._leader = leader
        self._measure = measure
        self._count = count
        self._watched: frozenset[str] = frozenset()
        self._waiting: set[str] = set()
        self._changed = asyncio.Event()
        self._totals: dict[str, int] = {}

    def note_waiting(self, service_id: str) -> None:
        """Tell the leader that a request waits for a task. The gateway repeats this for as long as one does."""
        self._waiting.add(service_id)
        self._changed.set()

    async def handle(self, message: FromLeader) -> None:
        if isinstance(message, WatchLoad):
            self._watched = frozenset(message.service_ids)
            self._changed.set()

    async def serve(self) -> None:
        reporting: asyncio.Task[None] | None = None
        try:
            while True:
                self._changed.clear()
                if self._waiting:
                    service_ids, self._waiting = tuple(sorted(self._waiting)), set()
                    await self._leader.send(WakeServices(service_ids=service_ids))
                if self._watched and reporting is None:
                    reporting = asyncio.create_task(supervise("load", self._report), name="load")
                elif not self._watched and reporting is not None:
                    await cancel_and_wait(reporting)
                    reporting = None
                await self._changed.wait()
        finally:
            self._watched = frozenset()
            await cancel_and_wait(reporting)

    async def _report(self) -> None:
        loop = asyncio.get_running_loop()
        before, before_at, sent = await self._measure(self._watched), loop.time(), None
        while True:
            requests = await self._count_requests()
            after, after_at = await self._measure(self._watched), loop.time()
            loads = {
                id_: ServiceLoad(service_id=id_, requests=mean, has_requests=True) for id_, mean in requests.items()
            }
            # a task counts from its second measurement on, so what it used to get healthy doesn't
            for task_id in sorted(after.keys() & before.keys()):
                use = after[task_id]
                load = loads.get(use.service_id) or ServiceLoad(service_id=use.service_id)
                loads[use.service_id] = replace(
                    load,
                    task_count=load.task_count + 1,
                    cpu_cores=load.cpu_cores
                    + max(0, use.cpu_ns - before[task_id].cpu_ns) / 1e9 / (after_at - before_at),
                    memory_bytes=load.memory_bytes + use.memory_bytes,
                )
            before, before_at = after, after_at
            report = LoadReport(services=tuple(loads.values()))
            if report.services or report != sent:
                await self._leader.send(report)
                sent = report

    async def _count_requests(self) -> dict[str, float]:
        """Take a period; return the average of requests in progress, for the services that had any."""
        means: dict[str, float] = {}
        for _ in range(LOOKS_PER_REPORT):
            await asyncio.sleep(PERIOD_SECONDS / LOOKS_PER_REPORT)
            try:
                found = await self._count(self._watched)
            except ShoalError:
                # nobody knows whether there were requests, so nothing may go to sleep
                means = dict.fromkeys(self._totals, 0.0) | means
                continue
            for service_id, use in found.items():
                if use.in_progress or use.total != self._totals.get(service_id, use.total):
                    means[service_id] = means.get(service_id, 0.0) + use.in_progress / LOOKS_PER_REPORT
            self._totals = {service_id: use.total for service_id, use in found.items()}
        return means
