"""Keeps the last hour of what the host and each service on it have used. Nothing is sent until a manager asks."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping

from shoal.core.pruning.images import DiskUse
from shoal.core.usage.hour import HOST, PERIOD_SECONDS, Counters, Hour
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.usage import DiskUsage, ReadUsage, UsageRead

# over less time, the kernel's counters say little
MIN_APART_SECONDS = 1.0


class UsageRecorder:
    """Reads the counters once in each period, and whenever somebody asks.

    Args:
        read: returns the counters.
        disks: returns the node's filesystems, each by one of its directories.
        clock: the node's.
    """

    def __init__(
        self, read: Callable[[], Awaitable[Counters]], disks: Callable[[], Mapping[str, DiskUse]], clock: Clock
    ) -> None:
        self._read = read
        self._disks = disks
        self._clock = clock
        self._hour = Hour()
        self._read_at = -math.inf
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Record until cancelled."""
        await self._measure()
        while True:
            await asyncio.sleep(PERIOD_SECONDS - self._clock.now_ns() / SECOND_NS % PERIOD_SECONDS)
            await self._measure()

    async def handle(self, call: ReadUsage) -> UsageRead:
        await self._measure()
        disks = await asyncio.to_thread(self._disks) if call.service_id == HOST else {}
        return UsageRead(
            now=self._hour.now(call.service_id),
            past=self._hour.past(call.service_id, self._clock.now_ns() / SECOND_NS) if call.with_past else (),
            disks=tuple(
                DiskUsage(path=path, used_bytes=disk.used_bytes, free_bytes=disk.free_bytes)
                for path, disk in disks.items()
            ),
        )

    async def _measure(self) -> None:
        async with self._lock:
            if self._clock.monotonic() - self._read_at >= MIN_APART_SECONDS:
                counters = await self._read()
                self._read_at = self._clock.monotonic()
                self._hour.add(counters, self._clock.now_ns() / SECOND_NS, self._read_at)
