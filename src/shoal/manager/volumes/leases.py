"""The leader's loop for leases (rules: core/data/volumes/leases.py).

A node counts a lease from before it answers the offer. Only then does the leader write an entry, which proves that no
other has been elected yet. So every lease of an earlier leader began before this one started, and this one needs to
remember only its own.
"""

from __future__ import annotations

from collections.abc import Hashable
from functools import partial

from shoal.core.confinement import Confinement
from shoal.core.data.volumes.leases import certain_end_ns, ends_with_its_lease, expiry, lease_holders, renewal_period_ns
from shoal.core.settings.service import FAILOVER
from shoal.errors import ShoalError
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import stream_to
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Revision, Task
from shoal.model.volumes.calls import GrantLeases, OfferLeases
from shoal.store.view import View

RETRY_SECONDS = 0.25


class Leases:
    """Renews the leases of each node, and ends the tasks whose leases have run out on a node that is down."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._started_at = work.clock.boot_seconds()
        self._granted_at: dict[str, float] = {}
        # tasks that get no lease any more, since the entry that ends them may be on its way
        self._given_up: set[str] = set()
        self.loop = Reconciler(
            "leases",
            work.store,
            work.store.clock,
            ("task", "node"),
            plan=all_at_once(self._plan),
            background=BackgroundWork(self._renewals),
        )

    def _renewals(self, _view: View) -> dict[Hashable, Work]:
        on_nodes: dict[str, list[str]] = {}
        for task, _ in self._holders():
            on_nodes.setdefault(task.node_id, []).append(task.id)
        # a new holder starts the renewals of its node afresh, so it gets its lease at once
        return {(node_id, *ids): partial(self._try_renewal, node_id) for node_id, ids in on_nodes.items()}

    def _holders(self) -> list[tuple[Task, int]]:
        view = self._store.view
        confinement, holders = Confinement(), []
        by_name: dict[str, list[Revision]] = {}
        for revision in view.find(Revision):
            by_name.setdefault(revision.spec.name, []).append(revision)
        for revisions in by_name.values():
            with confinement.to(revisions[-1].service_id):
                if any(FAILOVER.of(each.spec.labels) for each in revisions):
                    service_ids = {each.service_id: None for each in revisions}
                    holders += lease_holders(view, (task for id_ in service_ids for task in view.tasks_of_service(id_)))
        self.loop.failures.set_confined("holders", confinement.errors)
        return holders

    async def _try_renewal(self, node_id: str) -> float:
        durations_ns = [duration_ns for task, duration_ns in self._holders() if task.node_id == node_id]
        try:
            await self._renew(node_id)
        except ShoalError:
            return RETRY_SECONDS
        return min(map(renewal_period_ns, durations_ns), default=SECOND_NS) / SECOND_NS

    async def _renew(self, node_id: str) -> None:
        # a lease is too short to wait for a broken path, when the next session may take another
        async with stream_to(self._work, node_id, ends_with_session=True) as end:
            await end.request(OfferLeases())
            await self._store.consensus.propose(self._store.encode(()))
            holders = [pair for pair in self._holders() if pair[0].node_id == node_id]
            durations_ns = {task.id: duration_ns for task, duration_ns in holders if task.id not in self._given_up}
            self._granted_at |= dict.fromkeys(durations_ns, self._work.clock.boot_seconds())
            await end.request(GrantLeases(durations_ns=durations_ns))

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        """End the tasks that are dead for certain."""
        self._forget_ended()
        actions, waits_seconds, confinement = [], [], Confinement()
        for task, duration_ns in self._holders():
            if ends_with_its_lease(view, task) or task.id in self._given_up:
                dead_at = self._granted_at.get(task.id, self._started_at) + certain_end_ns(duration_ns) / SECOND_NS
                if (left_seconds := dead_at - self._work.clock.boot_seconds()) > 0:
                    waits_seconds.append(left_seconds)
                else:
                    self._given_up.add(task.id)
                    with confinement.to(task.service_id):
                        actions.append(expiry(view, task, now_ns))
        return ReconcileResult(
            actions=actions, wake_in_seconds=min(waits_seconds, default=None), errors=confinement.errors
        )

    def _forget_ended(self) -> None:
        for task_id in {*self._granted_at, *self._given_up}:
            task = self._store.view.get(Task, task_id)
            if task is None or task.status.state.is_terminal:
                self._granted_at.pop(task_id, None)
                self._given_up.discard(task_id)
