"""What holds a prepared task back on this node: a backup that reads its volumes, or the lack of a lease."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterator, Mapping

import structlog

from shoal.core.services.data_sources import overlap
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import TASK_ID_LABEL

_log = structlog.get_logger(__name__)

# a task starts only with this share of a lease left, so that the next renewal is in time
MIN_LEASE_SHARE = 0.5


class StartGates:
    """Nothing here outlives the daemon: after a restart no backup holds a task, and leases are granted anew."""

    def __init__(self, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self._held: Counter[str] = Counter()
        self._passing: Counter[str] = Counter()
        self._lease_ends: dict[str, float] = {}  # by task, in `Clock.boot_seconds`
        self._changed = asyncio.Event()

    @contextlib.asynccontextmanager
    async def holding(self, volumes: Collection[str]) -> AsyncIterator[None]:
        """Let no task with one of these volumes start during the block. Those that had passed have started before."""
        with self._counting(self._held, volumes):
            while overlap(self._passing, volumes):
                await self._changed.wait()
            yield

    def passing(self, volumes: Collection[str]) -> contextlib.AbstractContextManager[None]:
        """Note that a task is starting, from the moment at which it has found no `obstacle`."""
        return self._counting(self._passing, volumes)

    @contextlib.asynccontextmanager
    async def replacing(self, volumes: Collection[str]) -> AsyncIterator[None]:
        """Wait until no backup holds these volumes, and let none begin during the block: it would mix two states."""
        while overlap(self._held, volumes):
            await self._changed.wait()
        with self.passing(volumes):
            yield

    @contextlib.contextmanager
    def _counting(self, counts: Counter[str], volumes: Collection[str]) -> Iterator[None]:
        counts += Counter(volumes)
        try:
            yield
        finally:
            counts -= Counter(volumes)
            if volumes:
                self._announce()

    async def grant(self, durations_ns: Mapping[str, int], requested_at_seconds: float) -> None:
        """Take leases. They count from before the leader confirmed that it leads, however long they were on the way."""
        containers = {each.config.labels.get(TASK_ID_LABEL, ""): each.id for each in self._engine.list()}
        ends = {
            task_id: requested_at_seconds + duration_ns / SECOND_NS for task_id, duration_ns in durations_ns.items()
        }
        self._lease_ends = {task_id: end for task_id, end in self._lease_ends.items() if task_id in containers} | ends
        self._announce()
        for task_id in ends.keys() & containers.keys():
            try:
                await self._engine.deadlines.kill_at(containers[task_id], ends[task_id])
            except ShoalError as error:
                _log.warning("cannot renew a lease", task=task_id, reason=error.message)

    def obstacle(self, task_id: str, volumes: Collection[str], lease_ns: int) -> str:
        """Return what a task has to wait for, empty if it may start. `lease_ns`: 0 if it needs none."""
        if held := sorted(name for name in volumes if overlap(self._held, (name,))):
            return f"waits for a backup of volume {held[0]}"
        left_seconds = self._lease_ends.get(task_id, 0.0) - self._clock.boot_seconds()
        if lease_ns and left_seconds < MIN_LEASE_SHARE * lease_ns / SECOND_NS:
            return "waits for its lease, which it gets when the task before it has ended for certain"
        return ""

    def next_change(self) -> asyncio.Event:
        """Return an event that is set when `obstacle` may have another answer."""
        return self._changed

    async def arm(self, task_id: str, container_id: str) -> None:
        """Bind a container to its task's lease, before it starts. Raises ShoalError."""
        await self._engine.deadlines.kill_at(container_id, self._lease_ends[task_id])

    def has_run_out(self, task_id: str) -> bool:
        """Whether a task has had a lease, and has none now."""
        return task_id in self._lease_ends and self._lease_ends[task_id] <= self._clock.boot_seconds()

    def _announce(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
