"""Keeps the last week of what the host and each service on it have used. Nothing is sent until a manager asks."""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

from shoal.agent.status.usage_journal import UsageJournal
from shoal.core.pruning.images import DiskUse
from shoal.core.usage.hour import HOST, PERIOD_SECONDS, Counters, Hour, Reading
from shoal.core.usage.periods import LONG_PERIOD_SECONDS, long_point
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.status.usage import DiskUsage, ReadUsage, UsagePoint, UsageRead
from shoal.model.top import ServiceUse

# over less time, the kernel's counters say little
MIN_APART_SECONDS = 1.0
HOUR_SECONDS = 3600
MAX_UNSAVED = 60
LAST_SAVE_SECONDS = 1.0


class UsageRecorder:
    """Reads the counters once in each period, and whenever somebody asks.

    Args:
        read: returns the counters.
        disks: returns the node's filesystems, each by one of its directories.
        clock: the node's.
        directory: for what outlasts the daemon.
    """

    def __init__(
        self,
        read: Callable[[], Awaitable[Counters]],
        disks: Callable[[], Mapping[str, DiskUse]],
        clock: Clock,
        directory: Path,
    ) -> None:
        self._read = read
        self._disks = disks
        self._clock = clock
        self._hour = Hour()
        self._short = UsageJournal(directory / "hours", PERIOD_SECONDS, HOUR_SECONDS, files_kept=3)
        self._long = UsageJournal(directory / "days", LONG_PERIOD_SECONDS, 24 * HOUR_SECONDS, files_kept=9)
        # only `run` writes them, so that a disk which hangs holds up no question about the last hour
        self._unsaved: deque[Reading] = deque(maxlen=MAX_UNSAVED)
        self._read_at = -math.inf
        self._lock = asyncio.Lock()
        # a write goes on in its thread when it is cancelled
        self._saving = threading.Lock()

    async def run(self) -> None:
        """Record until cancelled."""
        self._hour = await asyncio.to_thread(self._saved_hour)
        await self._measure()
        try:
            while True:
                await asyncio.sleep(PERIOD_SECONDS - self._clock.now_ns() / SECOND_NS % PERIOD_SECONDS)
                await self._measure()
                await asyncio.to_thread(self._save)
        except asyncio.CancelledError:
            with contextlib.suppress(ShoalError, OSError):
                async with asyncio.timeout(LAST_SAVE_SECONDS):
                    await self._measure()
                    await asyncio.to_thread(self._save)
            raise

    def _saved_hour(self) -> Hour:
        hour, now_seconds = Hour(), self._clock.now_ns() / SECOND_NS
        for period in self._short.read(now_seconds - HOUR_SECONDS, now_seconds):
            hour.keep(Reading(period.at_seconds, period.seconds, period.sums))
        return hour

    def _save(self) -> None:
        with self._saving:
            readings = [self._unsaved.popleft() for _ in range(len(self._unsaved))]
            self._short.add(readings)
            self._long.add(readings)

    async def _past(self, call: ReadUsage) -> tuple[UsagePoint, ...]:
        subject, now_seconds = call.service_id, self._clock.now_ns() / SECOND_NS
        if not call.past_seconds:
            return self._hour.past(subject, now_seconds)
        periods = self._long.read(now_seconds - call.past_seconds, now_seconds, subject)
        return await asyncio.to_thread(lambda: tuple(long_point(each, subject, now_seconds) for each in periods))

    async def handle(self, call: ReadUsage) -> UsageRead:
        await self._measure()
        disks = await asyncio.to_thread(self._disks) if call.service_id == HOST else {}
        return UsageRead(
            now=self._hour.now(call.service_id),
            past=await self._past(call) if call.with_past else (),
            period_seconds=LONG_PERIOD_SECONDS if call.past_seconds else PERIOD_SECONDS,
            disks=tuple(
                DiskUsage(path=path, used_bytes=disk.used_bytes, free_bytes=disk.free_bytes)
                for path, disk in disks.items()
            ),
        )

    async def uses_of(self, service_ids: Iterable[str]) -> dict[str, ServiceUse]:
        await self._measure()
        now_seconds = self._clock.now_ns() / SECOND_NS
        uses = {}
        for service_id in filter(self._hour.knows, service_ids):
            now, past = self._hour.now(service_id), self._hour.past(service_id, now_seconds)
            uses[service_id] = ServiceUse(
                cpu_cores=now.cpu_cores,
                memory_bytes=now.memory_bytes,
                past_memory_bytes={each.at_seconds: each.memory_bytes for each in past if each.memory_bytes},
            )
        return uses

    async def _measure(self) -> None:
        async with self._lock:
            if self._clock.monotonic() - self._read_at >= MIN_APART_SECONDS:
                counters = await self._read()
                self._read_at = self._clock.monotonic()
                if reading := self._hour.add(counters, self._clock.now_ns() / SECOND_NS, self._read_at):
                    self._unsaved.append(reading)
