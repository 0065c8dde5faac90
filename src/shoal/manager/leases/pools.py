"""Remembers the leases of pools, and fails over when one has ended (rules: core/data/standby/leases.py)."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial

from shoal.core.data.copies.dead_pools import has_dead_pool, has_lost_data
from shoal.core.data.standby.failover import EndedLease
from shoal.core.data.standby.leases import (
    STORED_RENEWAL_NS,
    awaits_failover,
    failover_after_ns,
    is_failing_over,
    last_write_ns,
    lease_during_change,
    terms_of,
    wanted_lease,
)
from shoal.core.data.volumes.leases import certain_end_ns
from shoal.core.versions import is_upgraded
from shoal.errors import NotLeader, ShoalError
from shoal.lib.threads import uninterrupted
from shoal.lib.units import SECOND_NS
from shoal.manager.standby.failovers import begin_failovers
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Node
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import POOL_LEASES, RENEWALS, LeaseTerms, PoolLease, Renewal
from shoal.store.store import Planned
from shoal.store.view import View

RETRY_SECONDS = 1.0
FAILOVER_RETRY_SECONDS = 10.0


class PoolLeases:
    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._started_at_seconds = work.clock.boot_seconds()
        self._started_at_ns = work.store.clock.now_ns()
        self._granted_at_seconds: dict[str, float] = {}
        # nodes that get no lease, since the entry that begins their failover may be on its way
        self._given_up: set[str] = set()
        # Any other node may have a lease that the store lacks, as after a restore of the swarm's state.
        self._ids_without_lease: set[str] = set()

    # -- renewals

    def is_due(self, node_id: str) -> bool:
        """Whether there is a lease to grant or to end."""
        view = self._store.view
        if self._is_withheld(node_id):
            return False
        return node_id not in self._ids_without_lease or bool(wanted_lease(view, node_id, self._store.clock.now_ns()))

    def _is_withheld(self, node_id: str) -> bool:
        view = self._store.view
        is_dead = has_dead_pool(view, node_id) and bool(failover_after_ns(view))
        return is_dead or node_id in self._given_up or is_failing_over(view, node_id)

    @contextlib.asynccontextmanager
    async def granting(self, node_id: str) -> AsyncIterator[LeaseTerms | None]:
        """Prove that this manager leads, and provide the terms that the block must have the node confirm, if any."""
        view, now_ns = self._store.view, self._store.clock.now_ns()
        wanted = wanted_lease(view, node_id, now_ns)
        await self._prove_leadership(partial(_plan_renewal, node_id, wanted, now_ns))
        if self._is_withheld(node_id):
            yield None
            return
        self._ids_without_lease.discard(node_id)
        self._granted_at_seconds[node_id] = self._work.clock.boot_seconds()
        yield terms_of(self._store.view, wanted)
        await self._write(lambda view: _plan_lease(view, node_id, wanted))
        if wanted is None:
            self._ids_without_lease.add(node_id)

    async def note_refusal(self, node_id: str, error: str) -> None:
        """A disk that dies while the terms change must not cost the lease that its failover needs."""

        def plan(view: View) -> list[Action]:
            stored, wanted = POOL_LEASES.get(view, node_id), wanted_lease(view, node_id, self._store.clock.now_ns())
            if stored is not None and not stored.error:
                return _plan_lease(view, node_id, replace(stored, refusal=error))
            return _plan_lease(view, node_id, wanted and replace(wanted, error=error))

        await self._write(plan)

    async def _prove_leadership(self, plan: Callable[[View], Sequence[Action]]) -> None:
        if actions := plan(self._store.view):
            await self._store.update(lambda _view: actions)
        else:
            await self._store.consensus.propose(self._store.encode(()))

    async def _write(self, plan: Callable[[View], Sequence[Action]]) -> None:
        if plan(self._store.view):
            await self._store.update_with_retries(lambda view: Planned(plan(view), None))

    # -- failovers

    def is_watched(self, node: Node) -> bool:
        """Whether a node's data may become due for a failover by the mere passing of time."""
        view = self._store.view
        has_lease = POOL_LEASES.get(view, node.id) is not None
        return has_lease and bool(failover_after_ns(view)) and has_lost_data(view, node.id)

    async def fail_over(self, node_id: str) -> float:
        """Begin the failovers of a lost node if its writers have stopped; return the seconds until the next attempt."""
        view = self._store.view
        lease, node = POOL_LEASES.get(view, node_id), view.node(node_id)
        if lease is None or node is None or not awaits_failover(view, node, self._store.clock.now_ns()):
            return FAILOVER_RETRY_SECONDS
        granted_at_seconds = self._granted_at_seconds.get(node_id, self._started_at_seconds)
        granted_ago_ns = round((self._work.clock.boot_seconds() - granted_at_seconds) * SECOND_NS)
        if granted_ago_ns < certain_end_ns(lease.duration_ns):
            return await self._announce(node_id, certain_end_ns(lease.duration_ns) - granted_ago_ns)
        self._given_up.add(node_id)
        try:
            return await self._fail_over_unless_promised(node_id, lease)
        except NotLeader:
            raise
        except ShoalError as error:
            await self._note(node_id, obstacle=f"its standby node must answer first, but {error.message}")
            return RETRY_SECONDS
        finally:
            self._given_up.discard(node_id)

    async def _fail_over_unless_promised(self, node_id: str, lease: PoolLease) -> float:
        renewed_at_ns = self._renewal(self._store.view, node_id).at_ns
        # one that has been removed from the swarm can neither answer nor promise
        for promiser_id in filter(self._store.view.node, lease.promiser_ids):
            promise = await request_of_node(self._work, promiser_id, pool_calls.ReadPromise(node_id=node_id))
            if promise.age_ns < certain_end_ns(lease.duration_ns):
                return await self._announce(node_id, certain_end_ns(lease.duration_ns) - promise.age_ns)
            promised_at_ns = promise.at_ns
            if promised_at_ns is None:
                promised_at_ns = self._store.clock.now_ns() - promise.age_ns
            renewed_at_ns = max(renewed_at_ns, promised_at_ns)
        ended_at_ns = min(last_write_ns(lease, renewed_at_ns), self._store.clock.now_ns())
        ended = EndedLease(lease, renewed_at_ns, ended_at_ns)
        plans = await uninterrupted(begin_failovers(self._work, node_id, ended_lease=ended))
        await self._note(node_id, obstacle=next((plan.obstacle for plan in plans if plan.obstacle), ""))
        return FAILOVER_RETRY_SECONDS

    async def _announce(self, node_id: str, left_ns: int) -> float:
        """Store when a failover will come, and return the seconds until then."""
        due_at_ns = self._store.clock.now_ns() + left_ns
        await self._note(node_id, failover_at_ns=due_at_ns)
        return max(due_at_ns - self._store.clock.now_ns(), SECOND_NS // 100) / SECOND_NS

    async def _note(self, node_id: str, *, failover_at_ns: int = 0, obstacle: str = "") -> None:
        def plan(view: View) -> list[Action]:
            noted = replace(self._renewal(view, node_id), failover_at_ns=failover_at_ns, obstacle=obstacle)
            return [RENEWALS.put(view, node_id, noted)] if noted != RENEWALS.get(view, node_id) else []

        await self._write(plan)

    def _renewal(self, view: View, node_id: str) -> Renewal:
        stored = RENEWALS.get(view, node_id)
        if stored is not None and is_upgraded(view, since="0.10"):
            return stored
        # a leader of 0.9 stores none, and may have renewed the lease until this one took over
        return Renewal(at_ns=max(self._started_at_ns, stored.at_ns if stored is not None else 0))


def _plan_renewal(node_id: str, wanted: PoolLease | None, now_ns: int, view: View) -> list[Action]:
    """Return what must be stored before a node gets a lease."""
    stored, renewal, actions = POOL_LEASES.get(view, node_id), RENEWALS.get(view, node_id), []
    if stored is not None and stored != wanted and not stored.error:
        actions += _plan_lease(view, node_id, lease_during_change(stored, wanted))
    is_outdated = renewal is None or now_ns - renewal.at_ns >= STORED_RENEWAL_NS
    is_announced = renewal is not None and bool(renewal.failover_at_ns or renewal.obstacle)
    if wanted is not None and (is_outdated or is_announced):
        actions.append(RENEWALS.put(view, node_id, Renewal(at_ns=now_ns)))
    return actions


def _plan_lease(view: View, node_id: str, lease: PoolLease | None) -> list[Action]:
    if POOL_LEASES.get(view, node_id) == lease:
        return []
    return [POOL_LEASES.remove(view, node_id) if lease is None else POOL_LEASES.put(view, node_id, lease)]
