"""Keeps a service's last tasks serving until those that depend on it have stopped, if both must stop at once.

That happens in a drain, a move or a backup, and when several services are scaled to zero. The store already says that
they stop, so everything else plans with that. Updates have an order of their own.

The state is kept in the leader's memory only. A new leader derives it again, with new deadlines.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from shoal.core.dispatch.ingress import is_serving
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.stop_order import Labels, needed_names
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState
from shoal.store.feed import ChangeBatch
from shoal.store.view import View

# for the messages around a stop
MARGIN_SECONDS = 10.0


class _Dependent(NamedTuple):
    name: str
    needed_names: set[str]
    stop_seconds: float


class _Wait(NamedTuple):
    dependent_ids: set[str]
    deadline: float


class StopOrder:
    """The tasks that wait for others to stop. Times come from any monotonic clock."""

    def __init__(self) -> None:
        self._dependents: dict[str, _Dependent] = {}
        self.waits: dict[str, _Wait] = {}

    def update(self, view: View, batch: ChangeBatch, now: float) -> list[Task]:
        """Let the tasks wait that have just been told to stop. Return those whose wait is over."""
        changed = view.find(Task) if batch.gap else _newly_unwanted(view, batch)
        stopped = [task for task in changed if _stops(view, task.id)]
        specs = {task.id: view.revision_of(task).spec for task in stopped}
        stopped_labels = {spec.name: spec.labels for spec in specs.values()}

        def labels_of(name: str) -> Labels:
            service = view.service_named(name)
            return service.spec.labels if service is not None else stopped_labels.get(name, {})

        for task in stopped:
            spec = specs[task.id]
            if DEPENDS_ON.is_set(labels_of(spec.name)):
                needed = needed_names(labels_of(spec.name), labels_of)
                self._dependents[task.id] = _Dependent(spec.name, needed, stop_duration_ns(spec) / SECOND_NS)
        self._dependents = {id_: each for id_, each in self._dependents.items() if _stops(view, id_)}
        needed_anywhere = set[str]().union(*(each.needed_names for each in self._dependents.values()))
        for task in stopped:
            if task.id not in self.waits and specs[task.id].name in needed_anywhere:
                self._begin_wait(view, task, now)
        over = [
            id_
            for id_, wait in self.waits.items()
            if wait.deadline <= now or wait.dependent_ids.isdisjoint(self._dependents) or not _stops(view, id_)
        ]
        for id_ in over:
            del self.waits[id_]
        return list(filter(None, (view.get(Task, id_) for id_ in over)))

    def _begin_wait(self, view: View, task: Task, now: float) -> None:
        service = view.service(task.service_id)
        if service is not None and (is_under_way(service) or any(map(is_serving, view.tasks_of_service(service.id)))):
            return
        name, own = view.revision_of(task).spec.name, self._dependents.get(task.id)
        # services in a cycle stop together
        awaited = {
            id_: each
            for id_, each in self._dependents.items()
            if name in each.needed_names and not (own is not None and each.name in own.needed_names)
        }
        if awaited:
            # they may stop one after another, too
            seconds = sum({each.name: each.stop_seconds + MARGIN_SECONDS for each in awaited.values()}.values())
            self.waits[task.id] = _Wait(set(awaited), now + seconds)


def _newly_unwanted(view: View, batch: ChangeBatch) -> Iterable[Task]:
    for change in batch.changes:
        old, new = change.old, change.new
        if isinstance(old, Task) and isinstance(new, Task) and old.is_wanted and not new.is_wanted:
            yield new
        elif isinstance(old, Service) and new is None:
            yield from view.tasks_of_service(old.id)


def _stops(view: View, task_id: str) -> bool:
    """Whether a service's task must stop, and runs on a node that will report its end."""
    task = view.get(Task, task_id)
    if task is None or task.status.state != TaskState.RUNNING or task.container is not None:
        return False
    if task.is_wanted and view.service(task.service_id) is not None:
        return False
    node = view.node(task.node_id)
    return node is not None and not is_down(node)
