"""The leader's loop for leases (rules: core/volumes/leases.py).

A node counts a lease from before it answers the offer. Only then does the leader write an entry, which proves that no
other has been elected yet. So every lease of an earlier leader began before this one started, and this one needs to
remember only its own.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

from shoal.core.services.extensions import lease_ns
from shoal.core.tasks.reachability import is_down
from shoal.core.volumes.leases import certain_end_ns, expiry, lease_holders, renewal_period_ns
from shoal.errors import ShoalError
from shoal.lib.units import SECOND_NS
from shoal.manager.volumes.crew import Crew
from shoal.manager.volumes.nodes import stream_to
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Revision, Task
from shoal.model.relay import Done
from shoal.model.volumes.calls import GrantLeases, OfferLeases

RETRY_SECONDS = 0.25
# changes of tasks come in bursts
BURST_SECONDS = 0.02
MAX_WAIT_SECONDS = 60.0


class Leases:
    """Renews the leases of each node, and ends the tasks whose leases have run out on a node that is down."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._started_at = work.clock.boot_seconds()
        self._granted_at: dict[str, float] = {}
        # tasks that get no lease any more, since the entry that ends them may be on its way
        self._given_up: set[str] = set()

    async def run(self) -> None:
        """Run until cancelled."""
        follower, crew = self._store.follow("task", "node"), Crew("leases")
        try:
            while True:
                holders = self._holders()
                on_nodes: dict[str, list[str]] = {}
                for task, _ in holders:
                    on_nodes.setdefault(task.node_id, []).append(task.id)
                # a new holder starts the renewals of its node afresh, so it gets its lease at once
                await crew.keep({(node, *ids): partial(self._keep_renewing, node) for node, ids in on_nodes.items()})
                waits = [await self._expire(task, duration_ns) for task, duration_ns in holders]
                self._forget_ended()
                await follower.wait(min(waits, default=None))
                await asyncio.sleep(BURST_SECONDS)
        finally:
            await crew.keep({})

    def _holders(self) -> list[tuple[Task, int]]:
        view = self._store.view
        names = {each.spec.name for each in view.find(Revision) if lease_ns(each.spec.labels)}
        service_ids = {each.service_id: None for each in view.find(Revision) if each.spec.name in names}
        return lease_holders(view, (task for id_ in service_ids for task in view.tasks_of_service(id_)))

    async def _keep_renewing(self, node_id: str) -> None:
        while True:
            durations_ns = [duration_ns for task, duration_ns in self._holders() if task.node_id == node_id]
            period_seconds = min(map(renewal_period_ns, durations_ns), default=SECOND_NS) / SECOND_NS
            try:
                await self._renew(node_id)
            except ShoalError:
                period_seconds = RETRY_SECONDS
            await asyncio.sleep(period_seconds)

    async def _renew(self, node_id: str) -> None:
        async with stream_to(self._work, node_id) as end:
            await end.request(OfferLeases(), Done)
            await self._store.consensus.propose(self._store.encode(()))
            holders = [pair for pair in self._holders() if pair[0].node_id == node_id]
            durations_ns = {task.id: duration_ns for task, duration_ns in holders if task.id not in self._given_up}
            self._granted_at |= dict.fromkeys(durations_ns, self._work.clock.boot_seconds())
            await end.request(GrantLeases(durations_ns=durations_ns), Done)

    async def _expire(self, task: Task, duration_ns: int) -> float:
        """End a task if it is dead for certain; return in how many seconds to look again."""
        if not is_down(self._store.view.node(task.node_id)) and task.id not in self._given_up:
            return MAX_WAIT_SECONDS
        dead_at = self._granted_at.get(task.id, self._started_at) + certain_end_ns(duration_ns) / SECOND_NS
        if (left_seconds := dead_at - self._work.clock.boot_seconds()) > 0:
            return left_seconds
        self._given_up.add(task.id)
        with contextlib.suppress(ShoalError):
            await self._store.update(lambda view: [expiry(view, task, self._store.clock.now_ns())])
        return RETRY_SECONDS

    def _forget_ended(self) -> None:
        for task_id in {*self._granted_at, *self._given_up}:
            task = self._store.view.get(Task, task_id)
            if task is None or task.status.state.is_terminal:
                self._granted_at.pop(task_id, None)
                self._given_up.discard(task_id)
