"""Looks up the node that has a slot's data, and whether the slot waits for it.

That node is the slot's *home*. Once `db.1` has run on node A, its binding says so, and each later task goes to A. Only
a slot without a binding needs the guesses of `first_decision.py`. The label `shoal.home` overrules the binding if a
person has set it since.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.anonymous import former_names, holders_of
from shoal.core.data.volumes.first_decision import (
    Home,
    asks_for_new_home,
    beside_writers,
    guessed_homes,
    home_at,
    home_by_label,
    should_wait,
    single_copy_sources,
)
from shoal.core.data.volumes.sharing import is_spread
from shoal.core.orchestrate.slots import age_key
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    DataSource,
    has_slots,
    is_volume_name,
    planned_slots,
    read_volumes,
    runs_once,
    sources_of,
)
from shoal.core.settings.service import HOME
from shoal.core.tasks.status_causes import has_cause
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskCause, TaskState
from shoal.model.volumes.records import Binding


class Homes:
    """Answers questions about one state of the swarm, and indexes what it needs on first use."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._slots: dict[str, dict[int, list[Task]]] = {}
        self.catalog = Catalog(view)
        # by volume: the node that this round has given to a task that reads it
        self.placed_readers: dict[str, str] = {}

    def of_task(self, task: Task, service: Service, sources: tuple[DataSource, ...]) -> Home | None:
        """Return the home of a task that needs a node; None if its data exists nowhere yet."""
        spec = self._view.revision_of(task).spec
        found = self.of_data(task, service, spec, sources)
        if not HOME.is_set(service.spec.labels):
            return found
        if found is not None and found.is_own and not runs_once(spec):
            can_stay = may_run_on(spec, self._view.node(found.node_ids[0])) and not self.has_lost_directory(task, found)
            if can_stay and not asks_for_new_home(service, self._bound(service, task.slot, sources)):
                return found
        return home_by_label(self._view, service, spec, sources[0].name, found)

    def waits(self, service: Service, slot: int = 1, sources: tuple[DataSource, ...] | None = None) -> bool:
        """Whether a slot would rather wait than start without its data. `sources`: those of an earlier revision."""
        if sources is None:
            sources = sources_of(service.spec, service.id, slot)
        for source in sources:
            binding = self.catalog.newest_binding(service.spec.name, slot, source.name)
            if binding is not None and binding.waits is not None and binding.rank >= service.meta.created_version:
                return binding.waits
        return should_wait(self._view, self.catalog, service.spec, sources)

    def has_lost_directory(self, task: Task, home: Home) -> bool:
        """Whether the tasks before this one were refused at home because the source of a bind mount is gone."""
        of_slot = self.slots_of(task.service_id)[task.slot]
        refused = (other for other in of_slot if has_cause(other.status, TaskCause.MISSING_BIND_SOURCE))
        return home.source.startswith("/") and any(other.node_id in home.node_ids for other in refused)

    def of_data(self, task: Task, service: Service, spec: ServiceSpec, sources: tuple[DataSource, ...]) -> Home | None:
        """Like `of_task`, whatever `shoal.home` says."""
        view, binding = self._view, self._bound(service, task.slot, sources)
        for source in sources if binding is None or binding.is_provisional else ():
            if node_ids := self._with_former_volume(source.name):
                return Home(source=source.name, node_ids=tuple(node_ids), is_own=True)
        if binding is not None and not runs_once(spec):
            return home_at(binding)
        names = single_copy_sources(view, self.catalog, service.spec, sources)
        if binding is not None:
            # a backup or a migration needs the data of the service that it is for, wherever it ran last time
            return next(beside_writers(view, self.catalog, spec, names), home_at(binding))
        return next(guessed_homes(view, self.catalog, task, spec, names, self._awaited_on), None)

    def of_reader(self, spec: ServiceSpec, service_id: str, slot: int) -> Home | None:
        """Return the nodes on which others write a volume that a slot only reads, as far as it may run there."""
        if is_spread(spec):
            return None
        for volume in read_volumes(spec, service_id, slot):
            places = self.written_on(volume) or [self.placed_readers.get(volume, "")]
            node_ids = tuple(node_id for node_id in places if may_run_on(spec, self._view.node(node_id)))
            if node_ids:
                return Home(source=volume, node_ids=node_ids, is_own=False)
        return None

    def written_on(self, volume: str) -> list[str]:
        """Return the nodes on which services have their current copies of a volume."""
        node_ids = []
        for writer in self.writers_of(volume):
            for slot in planned_slots(writer):
                node_ids.append(self.catalog.node_id(writer.spec.name, slot, volume))
        return list(dict.fromkeys(filter(None, node_ids))) or self._with_former_volume(volume)

    def _with_former_volume(self, volume: str) -> list[str]:
        """Return the node of the anonymous volume whose files a newly named one has yet to take over."""
        former_name = self._former_names.get(volume)
        if former_name is None:
            return []
        bound = [binding.node_id for binding in self.catalog.surviving_bindings(former_name)]
        return bound[:1] or holders_of(self._view, former_name)

    @cached_property
    def _former_names(self) -> dict[str, str]:
        return former_names(self._view)

    def node_of(self, service: Service, slot: int = 1) -> str:
        """Return the node with the data of a service's slot, or nothing."""
        binding = self._bound(service, slot, sources_of(service.spec, service.id, slot))
        return binding.node_id if binding is not None else ""

    def writers_of(self, source: str) -> list[Service]:
        return self._users.get(source, [])

    def _awaited_on(self, volume: str) -> list[str]:
        """Return the nodes of readers that were placed before any writer, and are about to create a volume."""
        node_ids = [self.placed_readers.get(volume, "")]
        for reader_id in self._readers.get(volume, ()):
            tasks = self._view.tasks_of_service(reader_id)
            node_ids += [task.node_id for task in tasks if task.is_wanted and task.status.state < TaskState.READY]
        return node_ids

    def lost(self, service: Service, slot: int, sources: Iterable[str]) -> list[Binding]:
        """Return the bindings of a slot whose copies no longer exist."""
        bindings = filter(None, (self.catalog.newest_binding(service.spec.name, slot, source) for source in sources))
        return list(filter(self.catalog.is_gone, bindings))

    def slots_of(self, service_id: str) -> dict[int, list[Task]]:
        """Return the tasks of a service by slot, oldest first."""
        if service_id not in self._slots:
            slots = self._slots[service_id] = {}
            for task in sorted(self._view.tasks_of_service(service_id), key=age_key):
                slots.setdefault(task.slot, []).append(task)
        return self._slots[service_id]

    def _bound(self, service: Service, slot: int, sources: Iterable[DataSource]) -> Binding | None:
        """Return the binding that decides a slot's node."""
        places = filter(
            None, (self.catalog.surviving_binding(service.spec.name, slot, source.name) for source in sources)
        )
        # if the sources are on different nodes, a volume decides: a directory may be shared storage
        return max(
            places,
            key=lambda binding: (not binding.is_provisional, is_volume_name(binding.source), binding.rank),
            default=None,
        )

    @cached_property
    def _users(self) -> dict[str, list[Service]]:
        """The services that write to each volume."""
        users: dict[str, list[Service]] = {}
        for service in self._view.services():
            is_per_slot = any(source.is_per_slot for source in sources_of(service.spec, service.id, 1))
            slots = planned_slots(service) if is_per_slot else (1,)
            for name in {source.name for slot in slots for source in sources_of(service.spec, service.id, slot)}:
                users.setdefault(name, []).append(service)
        return users

    @cached_property
    def _readers(self) -> dict[str, list[str]]:
        """The ids of the services that only read each volume."""
        readers: dict[str, list[str]] = {}
        for service in self._view.services():
            if not has_slots(service.spec):
                continue
            for name in read_volumes(service.spec, service.id, 1):
                readers.setdefault(name, []).append(service.id)
        return readers
