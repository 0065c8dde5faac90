"""The leader's loop that has last copies kept as replaced data (rules: core/data/standby/last_copies.py)."""

from __future__ import annotations

from collections.abc import Hashable
from functools import partial

from shoal.core.data.standby.last_copies import is_over
from shoal.core.versions import is_outdated
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.base import replace
from shoal.model.states import NodeState
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import LAST_COPIES, LastCopy
from shoal.store.store import Planned
from shoal.store.view import View


class LastCopies:
    def __init__(self, work: DataWork) -> None:
        self._work = work
        self.loop = Reconciler(
            "last copies",
            work.store,
            work.store.clock,
            ("record", "node"),
            plan=all_at_once(_plan_forgetting),
            background=BackgroundWork(self._wanted_work, cancels=False),
        )

    def _wanted_work(self, view: View) -> dict[Hashable, Work]:
        wanted: dict[Hashable, Work] = {}
        for record in LAST_COPIES.all(view).values():
            holder = view.node(record.holder_id)
            if holder is not None and holder.status.state == NodeState.READY and not is_outdated(holder, since="0.10"):
                wanted |= {(record.key, source): partial(self._keep, record, source) for source in record.due}
        return wanted

    async def _keep(self, record: LastCopy, source: str) -> None:
        call = pool_calls.KeepAsReplaced(origin_id=record.origin_id, stack=record.stack, source=source)
        await request_of_node(self._work, record.holder_id, call)

        def plan(view: View) -> Planned[None]:
            if (stored := LAST_COPIES.get(view, record.key)) is None:
                return Planned((), None)
            due = tuple(each for each in stored.due if each != source)
            kept = replace(stored, due=due, settled=(*stored.settled, source))
            return Planned([LAST_COPIES.put(view, record.key, kept)], None)

        await self._work.store.update_with_retries(plan)


def _plan_forgetting(view: View, _now_ns: int) -> ReconcileResult:
    over = (key for key, record in LAST_COPIES.all(view).items() if is_over(view, record))
    return ReconcileResult(actions=[LAST_COPIES.remove(view, key) for key in over])
