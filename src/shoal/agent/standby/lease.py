"""This node's lease on its pool (rules: core/data/standby/leases.py)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import msgspec

from shoal.agent.gates import MIN_LEASE_SHARE
from shoal.agent.standby.pooling import Pooling
from shoal.core.containers.volume import data_of
from shoal.core.data.volumes.leases import RENEWALS_PER_LEASE
from shoal.core.services.data_sources import overlap
from shoal.engine.engine import RuncEngine
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import write_atomically
from shoal.lib.supervise import gather
from shoal.lib.threads import in_own_thread
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import TASK_ID_LABEL, Container, RunStatus
from shoal.model.volumes.standby import LeaseTerms

T = TypeVar("T")
# calls the manager at an address
AskForPromise = Callable[[str], Awaitable[object]]
# The leader has missed two renewals by then.
ASKING_SHARE = 1 - 2 / RENEWALS_PER_LEASE
RETRY_SECONDS = 0.5


class NodeLease:
    """The terms outlive a reboot, so that no writer starts unbound. The end is in `private`, which is in memory."""

    def __init__(self, engine: RuncEngine, clock: Clock, pooling: Pooling, private: Path, ask: AskForPromise) -> None:
        self._engine = engine
        self._clock = clock
        self._pooling = pooling
        self._ask = ask
        self._terms_file = engine.volumes.pool.root / "lease.json"
        self._end_file = private / "pool-lease.json"
        self.terms = _read(self._terms_file, LeaseTerms) or LeaseTerms()
        self._ends_at_seconds = _read(self._end_file, float) or 0.0
        self._bound_ids: set[str] = set()
        self._changing = asyncio.Lock()
        self._renewed = asyncio.Event()

    async def grant(self, terms: LeaseTerms, requested_at_seconds: float) -> None:
        """Take the leader's renewal. Raises ShoalError and OSError, after which the lease is as it was, or longer."""
        async with self._changing:
            if terms.duration_ns != self.terms.duration_ns:
                # a deadline never gets earlier; without containers, this still refuses a keeper that is too old
                for container_id in ("", *(each.id for each in await self._writers())):
                    await self._engine.deadlines.end_lease(container_id)
                self._ends_at_seconds = 0.0
            if terms != self.terms:
                await in_own_thread(write_atomically, self._terms_file, msgspec.json.encode(terms))
                self.terms = terms
            await self._renew(requested_at_seconds)

    async def bind(self, container: Container, waiting: Callable[[], None]) -> None:
        """Wait until a container may start, and let it end with the lease if it writes to the pool."""
        if not self.terms.duration_ns or container.id not in {each.id for each in await self._writers()}:
            return
        while self.terms.duration_ns and self._left_share() < MIN_LEASE_SHARE:
            waiting()
            await self._renewed.wait()
        async with self._changing:
            if self.terms.duration_ns:
                await self._kill_at_end(container)

    def has_ended(self, container_id: str) -> bool:
        """Whether the lease has killed a container."""
        return container_id in self._bound_ids and bool(self.terms.duration_ns) and self._left_share() <= 0

    async def run(self) -> None:
        """Ask the standby nodes for their promise whenever the leader is silent, forever."""
        while True:
            left_share = self._left_share() if self.terms.duration_ns else 0.0
            if left_share <= 0:
                await self._renewed.wait()
            elif left_share > ASKING_SHARE:
                await asyncio.sleep((left_share - ASKING_SHARE) * self.terms.duration_ns / SECOND_NS)
            else:
                await gather(*map(self._ask_for_promise, self.terms.promiser_addresses))
                await asyncio.sleep(RETRY_SECONDS)

    async def _ask_for_promise(self, address: str) -> None:
        terms, requested_at_seconds = self.terms, self._clock.boot_seconds()
        with contextlib.suppress(ShoalError, OSError, TimeoutError):
            async with asyncio.timeout(terms.duration_ns / SECOND_NS / RENEWALS_PER_LEASE):
                await self._ask(address)
            async with self._changing:
                # Once the lease has run out, a failover may have begun. Only the leader knows whether it has.
                if terms == self.terms and self._left_share() > 0:
                    await self._renew(requested_at_seconds)

    async def _renew(self, requested_at_seconds: float) -> None:
        if self.terms.duration_ns:
            ends_at_seconds = requested_at_seconds + self.terms.duration_ns / SECOND_NS
            self._ends_at_seconds = max(self._ends_at_seconds, ends_at_seconds)
            for container in await self._writers():
                await self._kill_at_end(container)
            self._end_file.write_bytes(msgspec.json.encode(self._ends_at_seconds))
        self._renewed.set()
        self._renewed = asyncio.Event()

    async def _kill_at_end(self, container: Container) -> None:
        await self._engine.deadlines.kill_at(container.id, self._ends_at_seconds)
        self._bound_ids = {each.id for each in self._engine.list() if each.id in self._bound_ids} | {container.id}

    async def _writers(self) -> list[Container]:
        """Return the containers that write to the pool, or may do so again."""
        pooled = await in_own_thread(self._pooling.entries)
        writers = (each for each in self._engine.list() if overlap(data_of(each.config, written=True), pooled))
        return [
            each for each in writers if each.state.status != RunStatus.EXITED or TASK_ID_LABEL not in each.config.labels
        ]

    def _left_share(self) -> float:
        return (self._ends_at_seconds - self._clock.boot_seconds()) * SECOND_NS / self.terms.duration_ns


def _read(path: Path, kind: type[T]) -> T | None:
    return read_records([path] if path.exists() else [], kind).get(path)
