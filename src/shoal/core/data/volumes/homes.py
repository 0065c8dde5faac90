"""Finds the node that has a slot's data.

The record of the data says so (`core/data/copies`), together with the tasks that it doesn't have yet. Only data that no
slot has used is looked for by its name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import IntEnum
from functools import cached_property

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.node_lists import may_have
from shoal.core.data.volumes.one_copy import keeps_one_copy
from shoal.core.data.volumes.sharing import created_paths, is_spread
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.orchestrate.slots import age_key, has_run
from shoal.core.placement.requests import avoided_nodes
from shoal.core.services import constraint
from shoal.core.services.data_sources import (
    DataSource,
    has_one_slot,
    has_slots,
    is_volume_name,
    planned_slots,
    read_volumes,
    runs_once,
    sources_of,
)
from shoal.core.settings.service import HOME, STATEFUL
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_data_folder
from shoal.model.base import Struct
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

# the engine's words for a bind mount without a source
MISSING_SOURCE = "bind source path does not exist"


class Certainty(IntEnum):
    """How far a task got with its data. Only one that has run takes a slot away from an earlier copy."""

    MAY_HAVE_STARTED = 1
    HAS_STARTED = 2
    HAS_RUN = 3


class Copy(Struct):
    """Data of a slot on one node. `is_gone`: the volume has been removed there, or the node has."""

    source: str
    node_id: str
    generation: int
    certainty: Certainty = Certainty.HAS_RUN
    is_recorded: bool = False
    is_gone: bool = False
    is_restored: bool = False


class Home(Struct):
    """The nodes to which a task should go because of `source`; usually one.

    `is_own`: its slot has kept data there. Otherwise the volume was made by a user or by another service.
    `left`: an earlier home, whose data the task may be without.
    """

    source: str
    node_ids: tuple[str, ...]
    is_own: bool
    left: Home | None = None


class Homes:
    """Answers questions about one state of the swarm, and indexes what it needs on first use."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._slots: dict[str, dict[int, list[Task]]] = {}
        self.catalog = Catalog(view)
        self._just_placed: dict[str, str] = {}

    def of_task(self, task: Task, service: Service, sources: tuple[DataSource, ...]) -> Home | None:
        """Return the home of a task that needs a node; None if its data exists nowhere yet."""
        spec = self._view.revision_of(task).spec
        found = self.by_history(task, service, spec, sources)
        if not HOME.is_set(service.spec.labels):
            return found
        if found is not None and found.is_own and not runs_once(spec) and self._outranks_label(task, service, found):
            return found
        node, source = labelled_home(service.spec, self._view), sources[0].name
        node_id = node.id if node is not None else HOME.of(service.spec.labels)
        # a folder that the node doesn't create must have been copied there, or the task won't start
        may_be_empty = found is not None and (is_volume_name(found.source) or found.source in created_paths(spec))
        is_left = found is not None and may_be_empty and node_id not in found.node_ids
        return Home(source=source, node_ids=(node_id,), is_own=True, left=found if is_left else None)

    def _outranks_label(self, task: Task, service: Service, home: Home) -> bool:
        """Whether a slot's data is newer than the label: it has moved since, or a rollback has restored an old one."""
        labels, node_id = service.spec.labels, home.node_ids[0]
        if not may_run_on(self._view.revision_of(task).spec, self._view.node(node_id)):
            return False
        there = (other for other in self.slots_of(service.id)[task.slot] if other.node_id == node_id)
        has_moved = any(HOME.of(self._view.revision_of(other).spec.labels) == HOME.of(labels) for other in there)
        is_newer = has_moved or is_rollback(service) or STATEFUL.of(labels) is False
        return is_newer and not self.has_lost_directory(task, home)

    def has_lost_directory(self, task: Task, home: Home) -> bool:
        """Whether the tasks before this one were refused at home because the source of a bind mount is gone."""
        refused = (other for other in self.slots_of(task.service_id)[task.slot] if MISSING_SOURCE in other.status.err)
        return home.source.startswith("/") and any(other.node_id in home.node_ids for other in refused)

    def by_history(
        self, task: Task, service: Service, spec: ServiceSpec, sources: tuple[DataSource, ...]
    ) -> Home | None:
        """Return the home of a task with this spec according to earlier tasks, records and volumes."""
        is_single = has_one_slot(service.spec)
        shares_volumes = not is_single and keeps_one_copy(self._view, self.catalog, service.spec)
        exclusive = [each for each in sources if is_single or each.is_per_slot or (shares_volumes and each.is_volume)]
        # a backup or a migration needs the data of the service that it is for, wherever it ran last time
        shared = self._of_other_services(service, spec, exclusive, lasting=True) if runs_once(spec) else None
        found = shared or self._own(service, task.slot, sources) or self._of_other_services(service, spec, exclusive)
        return found or self._left_behind(spec, exclusive) or self._adopted(task, spec, exclusive)

    def _adopted(self, task: Task, spec: ServiceSpec, sources: list[DataSource]) -> Home | None:
        """Guess the home of data that no slot has used."""
        return self._existing(task, spec, sources) or self._beside_reader(spec, sources)

    def of_reader(self, spec: ServiceSpec, service_id: str, slot: int) -> Home | None:
        """Return the nodes on which others write a volume that a slot only reads, as far as it may run there."""
        for volume in read_volumes(spec, service_id, slot) if not is_spread(spec) else ():
            places = self.written_on(volume) or [self._just_placed.get(volume, "")]
            if node_ids := tuple(each for each in places if may_run_on(spec, self._view.node(each))):
                return Home(source=volume, node_ids=node_ids, is_own=False)
        return None

    def written_on(self, volume: str) -> list[str]:
        """Return the nodes on which services have their current copies of a volume."""
        source = DataSource(name=volume)
        homes = (self._own(user, slot, (source,)) for user in self.writers_of(volume) for slot in planned_slots(user))
        return list(dict.fromkeys(home.node_ids[0] for home in homes if home is not None))

    def node_of(self, service: Service) -> str:
        """Return the node with the data of a service's first slot, or nothing."""
        home = self._own(service, 1, sources_of(service.spec, service.id, 1))
        return home.node_ids[0] if home is not None else ""

    def writers_of(self, source: str) -> list[Service]:
        return self._users.get(source, [])

    def _beside_reader(self, spec: ServiceSpec, sources: list[DataSource]) -> Home | None:
        """Return the node of a reader that was deployed first, and is about to create one of these volumes."""
        for source in sources:
            tasks = (
                task for reader in self._readers.get(source.name, ()) for task in self._view.tasks_of_service(reader)
            )
            for task in (each for each in tasks if each.is_wanted and each.status.state < TaskState.READY):
                if may_run_on(spec, self._view.node(task.node_id)):
                    return Home(source=source.name, node_ids=(task.node_id,), is_own=False)
        return None

    def lost(self, task: Task, service: Service, sources: Iterable[DataSource]) -> Copy | None:
        """Return a copy that a task's slot used last and that no longer exists."""
        histories = (self.copies(service.id, service.spec.name, task.slot, each.name) for each in sources)
        return next((copies[-1] for copies in histories if copies and copies[-1].is_gone), None)

    def note_placed(self, sources: Iterable[DataSource], node_id: str) -> None:
        """Note a first placement of this round, so that services which share a volume start on one node."""
        self._just_placed |= {each.name: node_id for each in sources if each.is_volume}

    def copies(self, service_id: str, name: str, slot: int, source: str) -> list[Copy]:
        """Return the known copies of a slot's source, the current one last."""
        found = [
            Copy(
                source=source,
                node_id=copy.node_id,
                generation=home.generation,
                is_recorded=True,
                is_restored=home.is_restored,
                is_gone=not self._may_have(copy.node_id, source),
            )
            for copy, home in self.catalog.users(source)
            if (home.service_name, home.slot) == (name, slot)
        ]
        found += [copy for copy in self._used_by_tasks(service_id, slot) if copy.source == source]
        return sorted(found, key=lambda copy: (copy.certainty, copy.generation, copy.is_recorded))

    def slots_of(self, service_id: str) -> dict[int, list[Task]]:
        """Return the tasks of a service by slot, oldest first."""
        if service_id not in self._slots:
            slots = self._slots[service_id] = {}
            for task in sorted(self._view.tasks_of_service(service_id), key=age_key):
                slots.setdefault(task.slot, []).append(task)
        return self._slots[service_id]

    def _own(self, service: Service, slot: int, sources: Iterable[DataSource]) -> Home | None:
        histories = (self.copies(service.id, service.spec.name, slot, each.name) for each in sources)
        current = [copy for copies in histories for copy in [each for each in copies if not each.is_gone][-1:]]
        if not current:
            return None
        # if the sources are on different nodes, a volume decides: a directory may be shared storage
        copy = max(current, key=lambda each: (each.certainty, is_volume_name(each.source), each.generation))
        return Home(source=copy.source, node_ids=(copy.node_id,), is_own=True)

    def _of_other_services(
        self, service: Service, spec: ServiceSpec, sources: list[DataSource], *, lasting: bool = False
    ) -> Home | None:
        """Return the node on which another service uses one of these volumes, if the task may run there.

        `lasting`: consider only services that keep running.
        """
        for source in (each for each in sources if each.is_volume):
            users = [each for each in self.writers_of(source.name) if each.id != service.id]
            homes = (
                self._own(user, slot, (source,))
                for user in sorted(users, key=lambda each: runs_once(each.spec))
                if not (lasting and runs_once(user.spec))
                for slot in self.slots_of(user.id) or (1,)
            )
            node_ids = [home.node_ids[0] for home in homes if home is not None]
            for node_id in node_ids if lasting else (*node_ids, self._just_placed.get(source.name, "")):
                if may_run_on(spec, self._view.node(node_id)):
                    return Home(source=source.name, node_ids=(node_id,), is_own=False)
        return None

    def _left_behind(self, spec: ServiceSpec, sources: list[DataSource]) -> Home | None:
        """Return where the data was last used under another slot number or the name of a service that is gone."""
        found = []
        for source in (each.name for each in sources):
            for copy, user in self.catalog.users(source):
                suits = is_volume_name(source) or (
                    is_data_folder(source) and may_run_on(spec, self._view.node(copy.node_id))
                )
                is_heir = suits and self._view.service_named(user.service_name) is None
                if (user.service_name == spec.name or is_heir) and self._may_have(copy.node_id, source):
                    found.append((user.generation, copy.node_id, source))
        if not found:
            return None
        _, node_id, source = max(found)
        return Home(source=source, node_ids=(node_id,), is_own=True)

    def _existing(self, task: Task, spec: ServiceSpec, sources: list[DataSource]) -> Home | None:
        """Return the nodes that have one of these volumes, except those where tasks only made it and failed."""
        avoided = avoided_nodes(task)
        for source in (each for each in sources if each.is_volume):
            nodes = (node for node in self._view.nodes() if source.name in (node.volumes or ()))
            node_ids = tuple(node.id for node in nodes if may_run_on(spec, node) and node.id not in avoided)
            if node_ids:
                return Home(source=source.name, node_ids=node_ids, is_own=False)
        return None

    def _used_by_tasks(self, service_id: str, slot: int) -> Iterator[Copy]:
        tasks = self.slots_of(service_id).get(slot, [])
        for position, task in enumerate(tasks):
            certainty = _certainty(task, tasks[:position])
            if certainty is None:
                continue
            # a node lists a task's volumes before it reports the task as prepared
            is_listed = task.status.state >= TaskState.READY
            for source in sources_of(self._view.revision_of(task).spec, service_id, slot):
                node_id = self.catalog.holder(source.name, task.node_id)
                node = self._view.node(node_id)
                if node is None or not is_listed or may_have(node, source.name):
                    generation = task.meta.created_version
                    yield Copy(source=source.name, node_id=node_id, generation=generation, certainty=certainty)

    def _may_have(self, node_id: str, source: str) -> bool:
        node = self._view.node(node_id)
        return node is not None and may_have(node, source)

    @cached_property
    def _users(self) -> dict[str, list[Service]]:
        """The services that write to each volume."""
        users: dict[str, list[Service]] = {}
        for service in self._view.services():
            is_per_slot = any(each.is_per_slot for each in sources_of(service.spec, service.id, 1))
            slots = planned_slots(service) if is_per_slot else (1,)
            for name in {each.name for slot in slots for each in sources_of(service.spec, service.id, slot)}:
                users.setdefault(name, []).append(service)
        return users

    @cached_property
    def _readers(self) -> dict[str, list[str]]:
        """The ids of the services that only read each volume."""
        readers: dict[str, list[str]] = {}
        for service in (each for each in self._view.services() if has_slots(each.spec)):
            for name in read_volumes(service.spec, service.id, 1):
                readers.setdefault(name, []).append(service.id)
        return readers


def _certainty(task: Task, older: list[Task]) -> Certainty | None:
    """Return how far a task got with its data; None if it hasn't touched any, or if its data doesn't count."""
    state, container = task.status.state, task.status.container
    if not task.node_id or state < TaskState.ASSIGNED:
        return None
    is_standing_in = task.stands_in_for and not task.has_taken_over
    if is_standing_in and (task.desired_state == TaskState.REMOVE or any(each.is_wanted for each in older)):
        # it hasn't taken the place of the task before it, and may never
        return None
    if has_run(task):
        return Certainty.HAS_RUN
    if container is not None and (container.pid or container.exit_code):
        return Certainty.HAS_STARTED
    is_unknown = not state.is_terminal or state == TaskState.ORPHANED
    return Certainty.MAY_HAVE_STARTED if is_unknown else None


def labelled_home(spec: ServiceSpec, view: SwarmView) -> Node | None:
    """Return the node that a service's label names. Of several with that host name, one that is up comes first.

    A move or a restore leaves the label as it is, so that it makes no revision, and redirects it instead.
    """
    name, service = HOME.of(spec.labels), view.service_named(spec.name)
    if not name:
        return None
    used = list(Catalog(view).used_by(spec.name))
    moves = [
        (user.generation, copy.node_id)
        for copy, user in used
        if name in user.former_homes and may_run_on(spec, view.node(copy.node_id))
    ]
    if moves and service is not None and max(moves)[0] > service.meta.created_version:
        return view.node(max(moves)[1])
    named = (node for node in view.nodes() if node.description.hostname == name)
    rejoined = (copy.node_id for copy, _ in used if name in copy.former_node_ids)
    return view.node(next(rejoined, name)) or min(named, key=is_down, default=None)


def may_run_on(spec: ServiceSpec, node: Node | None) -> bool:
    """Whether a node exists and satisfies a service's constraints."""
    placement = spec.task_template.placement
    constraints = constraint.parse(placement.constraints) if placement is not None else ()
    return node is not None and constraint.matches_all(constraints, node)
