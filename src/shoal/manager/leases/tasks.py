"""Remembers the leases of tasks, and ends the tasks whose leases have run out (rules: core/data/volumes/leases.py)."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.core.confinement import Confinement
from shoal.core.data.volumes.leases import certain_end_ns, ends_with_its_lease, expiry, lease_holders
from shoal.core.settings.service import FAILOVER
from shoal.lib.units import SECOND_NS
from shoal.manager.reconciler import ReconcileResult
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Revision, Task
from shoal.store.view import View


class TaskLeases:
    """`on_errors` gets those of the services whose holders can't be found."""

    def __init__(self, work: DataWork, on_errors: Callable[[Mapping[str, Exception]], None]) -> None:
        self._work = work
        self._store = work.store
        self._on_errors = on_errors
        self._started_at = work.clock.boot_seconds()
        self._granted_at: dict[str, float] = {}
        # tasks that get no lease any more, since the entry that ends them may be on its way
        self._given_up: set[str] = set()
        self._ids_by_node: dict[str, list[str]] = {}

    def find_holders(self) -> Mapping[str, list[str]]:
        """Return the ids of the tasks that may have a lease, by their nodes."""
        self._ids_by_node = {}
        for task, _ in self._holders():
            self._ids_by_node.setdefault(task.node_id, []).append(task.id)
        return self._ids_by_node

    def durations_ns(self, node_id: str) -> dict[str, int]:
        """Return the leases that a node's tasks may have now, by their ids."""
        holders = self._holders() if node_id in self._ids_by_node else ()
        return {task.id: duration_ns for task, duration_ns in holders if task.node_id == node_id}

    def grant(self, node_id: str) -> dict[str, int]:
        """Like `durations_ns`, for leases that are about to be sent."""
        durations_ns = {id_: each for id_, each in self.durations_ns(node_id).items() if id_ not in self._given_up}
        self._granted_at |= dict.fromkeys(durations_ns, self._work.clock.boot_seconds())
        return durations_ns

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
        self._on_errors(confinement.errors)
        return holders

    def plan_expiries(self, view: View, now_ns: int) -> ReconcileResult:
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
