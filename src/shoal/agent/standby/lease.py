"""This node's lease on its pool (rules: core/data/standby/leases.py)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable
from pathlib import Path
from typing import NamedTuple, TypeVar

import msgspec

from shoal.agent.gates import MIN_LEASE_SHARE
from shoal.core.containers.volume import data_of
from shoal.core.data.volumes.leases import RENEWALS_PER_LEASE
from shoal.core.services.data_sources import overlap
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError, Unavailable
from shoal.lib.clock import Clock
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import write_atomically
from shoal.lib.supervise import gather
from shoal.lib.threads import in_own_thread
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import HOST_NETWORK, TASK_ID_LABEL, Container, RunStatus
from shoal.model.volumes.standby import LeaseTerms
from shoal.network.firewall import fence

T = TypeVar("T")
# calls the manager at an address
AskForPromise = Callable[[str], Awaitable[object]]
# The leader has missed two renewals by then.
ASKING_SHARE = 1 - 2 / RENEWALS_PER_LEASE
RETRY_SECONDS = 0.5


class LeaseFiles(NamedTuple):
    """The terms outlive a reboot, so that no writer starts unbound. The end must not, so its file is in memory."""

    terms: Path
    end: Path


class NodeLease:
    """`pooled` returns all volumes and folders of the pool, and may block."""

    def __init__(
        self, engine: Engine, clock: Clock, pooled: Callable[[], Collection[str]], files: LeaseFiles, ask: AskForPromise
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._pooled = pooled
        self._files = files
        self._ask = ask
        self.terms = _read(files.terms, LeaseTerms) or LeaseTerms()
        self._ends_at_seconds = _read(files.end, float) or 0.0
        self._bound_ids: set[str] = set()
        self._changing = asyncio.Lock()
        self._renewed = asyncio.Event()

    async def grant(self, terms: LeaseTerms, requested_at_seconds: float) -> None:
        """Take the leader's renewal. Raises ShoalError and OSError, after which the old or the new terms hold."""
        async with self._changing:
            if terms != self.terms:
                # the change waits for the disk, which may be slow
                await self._renew_unless_over(requested_at_seconds)
                try:
                    await self._change_terms(terms)
                except (ShoalError, OSError):
                    # it may have released writers already
                    await self._renew_unless_over(requested_at_seconds)
                    raise
            await self._renew(requested_at_seconds)

    async def _renew_unless_over(self, requested_at_seconds: float) -> None:
        if self.terms.duration_ns and self._left_share() > 0:
            await self._renew(requested_at_seconds)

    async def _change_terms(self, terms: LeaseTerms) -> None:
        staying_ids = {each.id for each in await self._writers(terms)}
        has_run_out = bool(self.terms.duration_ns) and self._left_share() <= 0
        # a task whose lease has run out may have been replaced
        bound = [each for each in await self._writers(self.terms) if not (has_run_out and _is_task(each))]
        await self._remove_fences(each for each in bound if each.id not in staying_ids or not terms.has_fence)
        # a deadline never gets earlier
        is_shorter = terms.duration_ns < self.terms.duration_ns
        released_ids = {each.id for each in bound if each.id not in staying_ids or is_shorter}
        # without containers, this still refuses a keeper that is too old
        for container_id in ("", *released_ids):
            await self._engine.deadlines.end_lease(container_id)
        self._bound_ids -= released_ids
        await in_own_thread(write_atomically, self._files.terms, msgspec.json.encode(terms))
        self.terms = terms
        if is_shorter:
            self._ends_at_seconds = 0.0

    async def await_lease(self, container: Container, waiting: Callable[[], None]) -> None:
        """Wait until a container may start."""
        while True:
            renewed = self._renewed
            if not await self._binds(container) or self._left_share() >= MIN_LEASE_SHARE:
                return
            waiting()
            await renewed.wait()

    async def bind(self, container: Container) -> None:
        """Let a container end with the lease, if that binds its data. Its network namespace must exist."""
        if await self._binds(container):
            async with self._changing:
                if await self._binds(container):
                    await self._extend([container])

    async def fenced_namespaces(self) -> set[str]:
        return _namespaces(await self._writers(self.terms)) if self.terms.has_fence else set()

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
                # new terms may be shorter
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout((left_share - ASKING_SHARE) * self.terms.duration_ns / SECOND_NS):
                        await self._renewed.wait()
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
                if terms == self.terms:
                    await self._renew_unless_over(requested_at_seconds)

    async def _renew(self, requested_at_seconds: float) -> None:
        if self.terms.duration_ns:
            ends_at_seconds = requested_at_seconds + self.terms.duration_ns / SECOND_NS
            self._ends_at_seconds = max(self._ends_at_seconds, ends_at_seconds)
            await self._extend(await self._writers(self.terms))
            self._files.end.write_bytes(msgspec.json.encode(self._ends_at_seconds))
        self._renewed.set()
        self._renewed = asyncio.Event()

    async def _extend(self, containers: Collection[Container]) -> None:
        """The keeper and the kernel each get the new end, even if the other one fails."""
        present_ids = {each.id for each in self._engine.list()}
        self._bound_ids = (self._bound_ids & present_ids) | {each.id for each in containers}
        steps = [self._engine.deadlines.kill_at(each.id, self._ends_at_seconds) for each in containers]
        if self.terms.has_fence and (paths := _namespaces(containers)):
            steps.append(in_own_thread(fence.hold_open, paths, self.left_seconds))
        try:
            async with asyncio.timeout(MIN_LEASE_SHARE * self.terms.duration_ns / SECOND_NS):
                outcomes = await asyncio.gather(*steps, return_exceptions=True)
        except TimeoutError:
            raise Unavailable("the keeper doesn't answer") from None
        for error in filter(None, outcomes):
            raise error

    async def _remove_fences(self, containers: Iterable[Container]) -> None:
        if self.terms.has_fence and (paths := _namespaces(containers)):
            await in_own_thread(fence.remove, paths)

    async def _binds(self, container: Container) -> bool:
        return container.id in {each.id for each in await self._writers(self.terms)}

    async def _writers(self, terms: LeaseTerms) -> list[Container]:
        """Return the containers that write to the data of a lease, or may do so again."""
        if not terms.duration_ns:
            return []
        sources = terms.sources if terms.sources is not None else await in_own_thread(self._pooled)
        writers = (each for each in self._engine.list() if overlap(data_of(each.config, written=True), sources))
        return [each for each in writers if each.state.status != RunStatus.EXITED or not _is_task(each)]

    def left_seconds(self) -> float:
        return self._ends_at_seconds - self._clock.boot_seconds()

    def _left_share(self) -> float:
        return self.left_seconds() * SECOND_NS / self.terms.duration_ns


def _is_task(container: Container) -> bool:
    return TASK_ID_LABEL in container.config.labels


def _namespaces(containers: Iterable[Container]) -> set[str]:
    """Only a task's namespace is its own. A container of `docker run` may leave one that others go on using."""
    paths = (each.config.network_namespace for each in containers if _is_task(each))
    return {path for path in paths if path and path != HOST_NETWORK}


def _read(path: Path, kind: type[T]) -> T | None:
    return read_records([path] if path.exists() else [], kind).get(path)
