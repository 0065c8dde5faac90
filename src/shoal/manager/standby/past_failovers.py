"""The leader's loop that removes what failovers have left on their old nodes (rules: core/status/failovers.py)."""

from __future__ import annotations

from collections.abc import Hashable
from functools import partial

from shoal.core.data.copies.dead_pools import has_dead_pool
from shoal.core.data.volumes.moves.obstacles import conflicting_move
from shoal.core.data.volumes.moves.outdated import is_in_place
from shoal.core.status.failovers import plan_forgetting, removal_due_ns
from shoal.core.status.silences import SILENCES
from shoal.core.versions import is_outdated
from shoal.errors import Conflict, Unavailable
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Record
from shoal.model.states import NodeState
from shoal.model.volumes import calls
from shoal.model.volumes.standby import NODE_POOLS, PAST_FAILOVERS, PastFailover
from shoal.store.store import Planned
from shoal.store.view import View

RETRY_SECONDS = 60.0
_TOPICS = (PAST_FAILOVERS.topic, SILENCES.topic, NODE_POOLS.topic)


class PastFailovers:
    def __init__(self, work: DataWork) -> None:
        self._work = work
        self.loop = Reconciler(
            "past failovers",
            work.store,
            work.store.clock,
            ("record", "node"),
            only=lambda change: not isinstance(value := change.new or change.old, Record) or value.topic in _TOPICS,
            plan=all_at_once(_plan),
            background=BackgroundWork(self._wanted_work),
        )

    def _wanted_work(self, view: View) -> dict[Hashable, Work]:
        now_ns, wanted = self._work.store.clock.now_ns(), dict[Hashable, Work]()
        for failover in PAST_FAILOVERS.all(view).values():
            due_ns = removal_due_ns(view, failover)
            is_reachable = view.node(failover.source_id) is None or _is_back(view, failover)
            if due_ns is not None and due_ns <= now_ns and is_reachable:
                wanted[failover.id] = partial(self._remove, failover)
        return wanted

    async def _remove(self, failover: PastFailover) -> float | None:
        view, sources = self._work.store.view, tuple(failover.ranks)
        if (node := view.node(failover.source_id)) is not None:
            if is_outdated(node, since="0.10") or conflicting_move(view, sources, (node.id,)):
                return RETRY_SECONDS
            in_place = tuple(source for source in sources if is_in_place(view, failover, source))
            call = calls.RemoveOutdated(sources=sources, set_aside_at_ns=failover.done_at_ns, in_place=in_place)
            try:
                await request_of_node(self._work, node.id, call)
            except (Conflict, Unavailable):
                # somebody may be reading it with a container of their own
                return RETRY_SECONDS
        await self._work.store.update_with_retries(lambda view: Planned(plan_forgetting(view, failover), None))
        return None


def _is_back(view: View, failover: PastFailover) -> bool:
    node, pool = view.node(failover.source_id), NODE_POOLS.get(view, failover.source_id)
    is_ready = node is not None and node.status.state == NodeState.READY
    return is_ready and not has_dead_pool(view, failover.source_id) and (pool is None or not pool.error)


def _plan(view: View, now_ns: int) -> ReconcileResult:
    actions: list[Action] = []
    due_times_ns = []
    for failover in PAST_FAILOVERS.all(view).values():
        if not failover.returned_at_ns and _is_back(view, failover):
            actions.append(PAST_FAILOVERS.put(view, failover.id, replace(failover, returned_at_ns=now_ns)))
        elif (due_ns := removal_due_ns(view, failover)) is not None and due_ns > now_ns:
            due_times_ns.append(due_ns)
    return ReconcileResult(actions=actions, wake_at_ns=min(due_times_ns, default=None))
