"""Finds the volumes and slots that have to move together, and the nodes that have a volume.

A task needs all its volumes on one node. If `app` mounts `uploads` and `cache`, and `worker` mounts `cache` and
`queue`, then a move of `uploads` takes all three volumes and both services along.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.homes import Homes
from shoal.core.services.data_sources import (
    has_own_backup,
    has_slots,
    is_folder,
    mounted_data,
    outermost,
    overlap,
    planned_slots,
    uses_directly,
)
from shoal.core.services.kinds import works_towards_an_end
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import HOME, has_shared_folders
from shoal.core.tasks.waits import FOR_DAMAGED_DATA, FOR_MISSING_DATA, wait_of
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState
from shoal.model.volumes.moves import Move


class User(Struct):
    """A slot with the volumes that it mounts and the folders that it writes to. `seen` adds those that it reads."""

    service: Service
    slot: int
    volumes: frozenset[str]
    seen: frozenset[str]


class Group(Struct):
    """Volumes and folders of one node, and all slots that use one of them there.

    `readers_above`: in the group of a failover, the further slots that only read a folder above its folders. They
    aren't tied to it, and neither are such global services. None in any other group.
    """

    volumes: tuple[str, ...]
    users: tuple[User, ...]
    readers_above: tuple[User, ...] | None = None

    @property
    def slots(self) -> tuple[tuple[str, int], ...]:
        return tuple((user.service.spec.name, user.slot) for user in self.users)


def may_be_running(task: Task) -> bool:
    """Whether a node has been given a task, and hasn't reported its end."""
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def must_finish(view: SwarmView, task: Task) -> bool:
    """Whether a task may have begun work that is done once. A service with its own backup has agreed to be stopped."""
    spec = view.revision_of(task).spec
    has_begun = task.is_wanted and may_be_running(task) and wait_of(task, *FOR_DAMAGED_DATA, *FOR_MISSING_DATA) is None
    if not has_begun:
        return False
    if has_scheduled_runs(spec):
        return True
    service = view.service(task.service_id)
    return service is not None and works_towards_an_end(service, task, spec) and not has_own_backup(spec)


def data_of_task(view: SwarmView, task: Task, *, written: bool = False) -> tuple[str, ...]:
    """Return the local volumes and the folders that a task mounts, or only the `written` ones."""
    if task.container is not None:
        return ()
    return mounted_data(view.revision_of(task).spec, task.service_id, task.slot, written=written)


def tasks_using(view: SwarmView, volumes: Iterable[str], node_id: str) -> list[Task]:
    """Return the tasks that may have one of these volumes open on a node."""
    names = frozenset(volumes)
    return [
        task
        for task in view.tasks_of_node(node_id)
        if may_be_running(task) and overlap(names, data_of_task(view, task))
    ]


def direct_users(view: SwarmView, volumes: Iterable[str], node_id: str) -> list[Task]:
    """Like `tasks_using`, without those that only read a folder above."""
    names = frozenset(volumes)
    return [
        task
        for task in tasks_using(view, names, node_id)
        if uses_directly(data_of_task(view, task), data_of_task(view, task, written=True), names)
    ]


def tasks_of_move(view: SwarmView, move: Move) -> list[Task]:
    """Return the tasks on its source that a move has to stop."""
    tasks = tasks_using(view, move.volumes, move.source_id)
    direct = direct_users(view, move.volumes, move.source_id)
    if not move.is_failover:
        # a global service that only reads a folder above, such as a backup tool, stays on its node and keeps running
        return [task for task in tasks if task in direct or has_slots(view.revision_of(task).spec)]
    return [task for task in tasks if task in direct or (view.revision_of(task).spec.name, task.slot) in move.slots]


def anonymous_beside(view: SwarmView, volumes: Iterable[str], node_id: str) -> tuple[str, ...]:
    """Return the anonymous volumes of the tasks that a move of these volumes would replace."""
    tasks = (task for task in tasks_using(view, volumes, node_id) if task.is_wanted)
    return tuple(sorted({name for task in tasks for name in task.anonymous_volumes.values()}))


def users_on(view: SwarmView, homes: Homes, node_id: str) -> Iterator[User]:
    """Yield the slots that run on a node or have their data there; for no node, those whose data is nowhere."""
    for service in sorted(view.services(), key=lambda service: service.spec.name):
        spec = service.spec
        if not has_slots(spec):
            continue
        slots = homes.slots_of(service.id)
        for slot in sorted({*slots, *planned_slots(service)}):
            there = [task for task in slots.get(slot, ()) if task.node_id == node_id and may_be_running(task)]
            # during an update, a running task may mount other data than the service does
            running = (view.revision_of(task).spec for task in there)
            specs = [spec, *(each for each in running if each != spec)]
            seen: set[str] = set()
            written: set[str] = set()
            for version in specs:
                seen.update(mounted_data(version, service.id, slot))
                if not has_shared_folders(version.labels):
                    written.update(mounted_data(version, service.id, slot, written=True))
            volumes = frozenset(name for name in seen if name in written or not is_folder(name))
            if seen and (there or node_id in _places(view, homes, service, slot, volumes)):
                yield User(service=service, slot=slot, volumes=volumes, seen=frozenset(seen))


def _places(view: SwarmView, homes: Homes, service: Service, slot: int, volumes: frozenset[str]) -> Iterator[str]:
    """Yield the nodes to which a slot is tied, even by a volume that is gone; an empty id for data that is nowhere."""
    for volume in volumes:
        yield homes.catalog.node_id(service.spec.name, slot, volume)
    for binding in homes.lost(service, slot, volumes):
        yield binding.node_id if view.node(binding.node_id) else ""
    if HOME.is_set(service.spec.labels):
        node = labelled_home(service.spec, view)
        yield node.id if node is not None else ""


def group_of(view: SwarmView, volumes: Iterable[str], node_id: str, *, is_failover: bool = False) -> Group:
    """Return these volumes with all that is tied to them on a node."""
    return group_among(users_on(view, Homes(view), node_id), volumes, is_failover=is_failover)


class Groups:
    """Answers `group_of` many times for one state of the swarm, and looks at each node's slots only once."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._homes = Homes(view)
        self._users_by_node: dict[str, list[User]] = {}

    def of(self, volumes: Iterable[str], node_id: str, *, is_failover: bool = False) -> Group:
        if node_id not in self._users_by_node:
            self._users_by_node[node_id] = list(users_on(self._view, self._homes, node_id))
        return group_among(self._users_by_node[node_id], volumes, is_failover=is_failover)


def group_among(of_node: Iterable[User], volumes: Iterable[str], *, is_failover: bool = False) -> Group:
    names, others = set(volumes), list(of_node)
    users: list[User] = []

    def is_tied(user: User) -> bool:
        return uses_directly(user.seen, user.volumes, names) if is_failover else overlap(user.seen, names)

    # a slot that joins brings its other volumes, which may bring further slots
    while joining := list(filter(is_tied, others)):
        users += joining
        others = [user for user in others if user not in joining]
        names = names.union(*(user.volumes for user in joining))
    readers_above = tuple(user for user in others if overlap(user.seen, names)) if is_failover else None
    return Group(volumes=outermost(sorted(names)), users=tuple(users), readers_above=readers_above)


def has_volume(view: SwarmView, node: Node, name: str) -> bool:
    """Whether a node lists a volume. Nodes don't list folders, so for those it is whether a slot has used it there."""
    if is_folder(name):
        return bool(Catalog(view).firm_bindings_on(name, node.id))
    return name in (node.volumes or ())


def holders(view: SwarmView, volume: str) -> list[Node]:
    """Return the nodes that have a volume's data. Copies that no service uses count only if there are no others."""
    catalog, having = Catalog(view), [node for node in view.nodes() if has_volume(view, node, volume)]
    firm = [binding for binding in catalog.surviving_bindings(volume) if not binding.is_provisional]
    of_present_services = [binding for binding in firm if view.service_named(binding.service_name)]
    counted = of_present_services or firm
    node_ids = {binding.node_id for binding in counted}
    return [node for node in having if node.id in node_ids] or having
