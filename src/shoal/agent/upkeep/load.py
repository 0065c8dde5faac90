"""Measures the services that scale by their load, and tells the leader when a request waits for one that sleeps."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple, Protocol

from shoal.agent.upkeep.leader_link import LeaderLink
from shoal.core.scaling.policy import PERIOD_SECONDS
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.upkeep import FromLeader, LoadReport, ServiceLoad, WakeServices, WatchLoad

# Requests come and go within milliseconds, so a report has the average of several looks.
LOOKS_PER_REPORT = 5
WAKE_AGAIN_SECONDS = 0.5


class TaskUse(NamedTuple):
    """A running task's processor time since its start, and its memory without what the kernel can drop."""

    service_id: str
    cpu_ns: int
    memory_bytes: int


class RouteUse(NamedTuple):
    """The requests for a service in this node's proxy: those in progress, and a counter of all so far."""

    in_progress: int
    total: int


class Proxy(Protocol):
    """What the node's proxy knows, by service id."""

    async def requests(self, service_ids: Collection[str]) -> Mapping[str, RouteUse]:
        """Return the requests of those of these services that have routes."""

    async def waiting(self) -> Collection[str]:
        """Return the services for which requests wait, as soon as there is one."""


# returns the tasks of some services that run and are healthy, by their containers' ids
MeasureTasks = Callable[[Collection[str]], Awaitable[Mapping[str, TaskUse]]]


class LoadMeter:
    """Does nothing while no service scales by load."""

    def __init__(self, leader: LeaderLink, measure: MeasureTasks, proxy: Proxy | None) -> None:
        self._leader = leader
        self._measure = measure
        self._proxy = proxy
        self._watched: frozenset[str] = frozenset()
        self._changed = asyncio.Event()
        self._totals: dict[str, int] = {}

    async def handle(self, message: FromLeader) -> None:
        if isinstance(message, WatchLoad):
            self._watched = frozenset(message.service_ids)
            self._changed.set()

    async def serve(self) -> None:
        works: list[asyncio.Task[None]] = []
        try:
            while True:
                if self._watched and not works:
                    runs = {"load": self._report, "wake": self._wake}
                    works = [asyncio.create_task(supervise(name, run), name=name) for name, run in runs.items()]
                elif not self._watched:
                    await cancel_and_wait(*works)
                    works = []
                await self._changed.wait()
                self._changed.clear()
        finally:
            self._watched = frozenset()
            await cancel_and_wait(*works)

    async def _wake(self) -> None:
        loop = asyncio.get_running_loop()
        sent_at: dict[str, float] = {}
        while self._proxy is not None:
            waiting = self._watched.intersection(await self._proxy.waiting())
            sent_at = {id_: at for id_, at in sent_at.items() if loop.time() - at < WAKE_AGAIN_SECONDS}
            if due := sorted(waiting - sent_at.keys()):
                sent_at |= dict.fromkeys(due, loop.time())
                await self._leader.send(WakeServices(service_ids=tuple(due)))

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
            found = await self._proxy.requests(self._watched) if self._proxy is not None else {}
            for service_id, use in found.items():
                if use.in_progress or use.total != self._totals.get(service_id, use.total):
                    means[service_id] = means.get(service_id, 0.0) + use.in_progress / LOOKS_PER_REPORT
            self._totals = {service_id: use.total for service_id, use in found.items()}
        return means
