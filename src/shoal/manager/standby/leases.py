"""Renews the leases of pools, and fails a node over whose lease has ended (rules: core/data/standby/leases.py).

As with the leases of tasks, a node counts from before it answers the offer, and the leader then proves by a write that
it still leads. So every lease of an earlier leader began before this one started.
"""

from __future__ import annotations

import contextlib

import structlog

from shoal.core.data.standby.leases import awaits_failover, is_failing_over, is_recent, terms_of, wanted_lease
from shoal.core.data.volumes.leases import RENEWALS_PER_LEASE, certain_end_ns
from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.lib.threads import uninterrupted
from shoal.lib.units import SECOND_NS
from shoal.manager.standby.failovers import begin_failovers
from shoal.manager.volumes.nodes import request_of_node, stream_to
from shoal.manager.volumes.work import DataWork
from shoal.model.base import replace
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import POOL_LEASES, FailoverPlan, PoolLease
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 0.5
FAILOVER_RETRY_SECONDS = 10.0


class PoolLeases:
    """`leased_ids`: the nodes that have last said that they have a lease."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._started_at_seconds = work.clock.boot_seconds()
        self._granted_at_seconds: dict[str, float] = {}
        # nodes that get no lease, since the entry that begins their failover may be on its way
        self._given_up: set[str] = set()
        self.leased_ids: set[str] = set()

    async def renew(self, node_id: str) -> float:
        """Renew, change or end a node's lease; return the seconds until that is due again."""
        wanted = wanted_lease(self._store.view, node_id)
        try:
            await self._grant(node_id, wanted)
        except NotLeader:
            raise
        except Unavailable:
            return RETRY_SECONDS
        except ShoalError as error:
            with contextlib.suppress(Unavailable):
                await self._store_lease(node_id, wanted and replace(wanted, error=error.message))
        return (wanted.duration_ns / SECOND_NS if wanted is not None else RENEWALS_PER_LEASE) / RENEWALS_PER_LEASE

    async def _grant(self, node_id: str, wanted: PoolLease | None) -> None:
        # a lease is too short to wait for a broken path, when the next session may take another
        async with stream_to(self._work, node_id, ends_with_session=True) as end:
            await end.request(pool_calls.OfferPoolLease())
            stored = POOL_LEASES.get(self._store.view, node_id)
            if stored is not None and not stored.error and stored != wanted:
                # no failover may rely on terms that the node is about to give up
                await self._store_lease(node_id, wanted and replace(wanted, error="its lease is being changed"))
            await self._store.consensus.propose(self._store.encode(()))
            if node_id in self._given_up or is_failing_over(self._store.view, node_id):
                raise Unavailable("the node is being failed over")
            self._granted_at_seconds[node_id] = self._work.clock.boot_seconds()
            await end.request(pool_calls.GrantPoolLease(terms=terms_of(self._store.view, wanted)))
        await self._store_lease(node_id, wanted)

    async def _store_lease(self, node_id: str, lease: PoolLease | None) -> None:
        def plan(view: View) -> Planned[None]:
            if POOL_LEASES.get(view, node_id) == lease:
                return Planned((), None)
            write = POOL_LEASES.remove(view, node_id) if lease is None else POOL_LEASES.put(view, node_id, lease)
            return Planned([write], None)

        await self._store.update_with_retries(plan)

    async def fail_over(self, node_id: str) -> float:
        """Begin the failovers of a lost node if its writers have stopped; return the seconds until the next attempt."""
        lease = POOL_LEASES.get(self._store.view, node_id)
        if lease is None:
            return RETRY_SECONDS
        if (left_seconds := self._left_seconds(node_id, lease)) > 0:
            return left_seconds
        self._given_up.add(node_id)
        try:
            for promiser_id in lease.promiser_ids:
                promise = await request_of_node(self._work, promiser_id, pool_calls.ReadPromise(node_id=node_id))
                if promise.age_ns < certain_end_ns(lease.duration_ns):
                    return (certain_end_ns(lease.duration_ns) - promise.age_ns) / SECOND_NS
            await uninterrupted(
                begin_failovers(self._work, node_id, lambda view, plan: self._may_use(view, node_id, plan))
            )
        except NotLeader:
            raise
        except ShoalError as error:
            _log.warning("an automatic failover has to wait", node=node_id, reason=error.message)
        finally:
            self._given_up.discard(node_id)
        return FAILOVER_RETRY_SECONDS

    def _left_seconds(self, node_id: str, lease: PoolLease) -> float:
        granted_at_seconds = self._granted_at_seconds.get(node_id, self._started_at_seconds)
        return granted_at_seconds + certain_end_ns(lease.duration_ns) / SECOND_NS - self._work.clock.boot_seconds()

    def _may_use(self, view: View, node_id: str, plan: FailoverPlan) -> bool:
        node = view.node(node_id)
        is_lost = node is not None and awaits_failover(view, node, self._store.clock.now_ns())
        return node is not None and is_lost and is_recent(node, plan.at_ns)
