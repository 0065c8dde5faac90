"""The leader's loop for leases. One exchange renews all that a node has: those of its tasks, and that of its pool.

A node counts a lease from before it answers the offer. Only then does the leader write an entry, which proves that no
other has been elected yet. So every lease of an earlier leader began before this one started, and this one needs to
remember only its own.

Each node's renewals repeat by themselves, and wait for no plan of any loop.
"""

from __future__ import annotations

import contextlib
from collections.abc import Hashable
from functools import partial

from shoal.core.cluster.sick_nodes import DISK_FAULTS
from shoal.core.data.standby.leases import failover_after_ns
from shoal.core.data.volumes.leases import MAX_RENEWAL_PERIOD_NS, renewal_period_ns
from shoal.core.tasks.reachability import is_down
from shoal.core.versions import is_outdated
from shoal.errors import NotLeader, OutOfSequence, ShoalError, Unavailable
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.leases.pools import PoolLeases
from shoal.manager.leases.tasks import TaskLeases
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import stream_to
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Record
from shoal.model.volumes.calls import GrantLeases, OfferLeases
from shoal.model.volumes.pool_calls import GrantPoolLease, OfferPoolLease
from shoal.model.volumes.standby import NODE_POOLS, POOL_LEASES
from shoal.store.view import View

RETRY_SECONDS = 0.25
# for a node that needs no lease yet
WATCH_SECONDS = 1.0
_TOPICS = (NODE_POOLS.topic, POOL_LEASES.topic, DISK_FAULTS.topic)


class Leases:
    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._tasks = TaskLeases(work, lambda errors: self.loop.failures.set_confined("holders", errors))
        self._pools = PoolLeases(work)
        self.loop: Reconciler = Reconciler(
            "leases",
            work.store,
            work.store.clock,
            ("task", "node", "cluster", "record"),
            only=lambda change: not isinstance(value := change.new or change.old, Record) or value.topic in _TOPICS,
            plan=all_at_once(self._plan),
            background=BackgroundWork(self._wanted_work),
        )

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        return self._tasks.plan_expiries(view, now_ns)

    def _wanted_work(self, view: View) -> dict[Hashable, Work]:
        task_ids, wanted = self._tasks.find_holders(), dict[Hashable, Work]()
        for node in view.nodes():
            has_pool = node.description.has_pool or NODE_POOLS.get(view, node.id) is not None
            if node.id in task_ids or (has_pool and not is_down(node)):
                # with a new holder or setting, a node's renewals start afresh, so that it takes effect at once
                key = (node.id, failover_after_ns(view), *task_ids.get(node.id, ()))
                wanted[key] = partial(self._try_renewal, node.id, has_pool)
            if has_pool and self._pools.is_watched(node):
                wanted[node.id, "failover"] = partial(self._pools.fail_over, node.id)
        return wanted

    async def _try_renewal(self, node_id: str, has_pool: bool) -> float:
        """Return the seconds until the next renewal is due."""
        of_pool = has_pool and self._pools.is_due(node_id)
        durations_ns = [*self._tasks.durations_ns(node_id).values()]
        if not of_pool and not durations_ns:
            return WATCH_SECONDS if failover_after_ns(self._store.view) else MAX_RENEWAL_PERIOD_NS / SECOND_NS
        try:
            await self._renew(node_id, of_pool)
        except (Unavailable, NotLeader, OutOfSequence):
            return RETRY_SECONDS
        except ShoalError as error:
            # a node that refuses the lease of its pool has taken those of its tasks before
            with contextlib.suppress(ShoalError):
                await self._pools.note_refusal(node_id, error.message)
        if of_pool and (pool_duration_ns := failover_after_ns(self._store.view)):
            durations_ns.append(pool_duration_ns)
        return min(map(renewal_period_ns, durations_ns), default=SECOND_NS) / SECOND_NS

    async def _renew(self, node_id: str, of_pool: bool) -> None:
        node = self._store.view.node(node_id)
        has_own_call = node is not None and is_outdated(node, since="0.10")
        # a lease is too short to wait for a broken path, when the next session may take another
        async with stream_to(self._work, node_id, ends_with_session=True) as end:
            await end.request(OfferLeases())
            if of_pool and not has_own_call:
                async with self._pools.granting(node_id) as terms:
                    await end.request(GrantLeases(durations_ns=self._tasks.grant(node_id), pool=terms))
            else:
                await self._store.consensus.propose(self._store.encode(()))
                await end.request(GrantLeases(durations_ns=self._tasks.grant(node_id)))
            if of_pool and has_own_call:
                await end.request(OfferPoolLease())
                async with self._pools.granting(node_id) as terms:
                    if terms is not None:
                        await end.request(GrantPoolLease(terms=terms))
