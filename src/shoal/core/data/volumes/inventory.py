"""The one list of all that a swarm's tasks write to, and the facts about each entry (docs/adr/0031). Pure.

For example, `shop_db` writes to `shop_data`. That is on one node, makes its task wait if the node is lost, and belongs
with nothing else. `kinds.py` says whether it is a database's. Each protection covers an entry, or says why it doesn't.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from functools import cached_property

from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import User, group_among, may_be_running, users_on
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.services.data_sources import (
    DataSource,
    all_mounts,
    has_slots,
    is_folder,
    is_listed_in,
    is_of_node,
    is_part_of,
    is_replaceable,
    planned_slots,
    writable_sources,
)
from shoal.core.services.defaults import is_job
from shoal.core.settings.service import FAILOVER, REPLACEABLE, STATEFUL, has_shared_folders
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_data_folder
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.standby import NODE_POOLS, STANDBYS

VOLUME, FOLDER, ANONYMOUS, REMOTE = "volume", "folder", "anonymous", "remote"


class Place(StrEnum):
    ONE_NODE = "one node"
    EACH_NODE = "each node"
    SHARED_STORAGE = "shared storage"


class OnLoss(StrEnum):
    """What the tasks of some data do when its node is lost."""

    WAITS = "waits"
    STARTS_EMPTY = "starts empty"
    FAILS_OVER = "fails over"


class Entry(Struct):
    """What one slot writes to on one node. `node_id` is empty if it is on none yet, or on shared storage.

    Attributes:
        mount: for an anonymous volume, it only has the target.
        is_readable: a node can read it without the task, as a backup does.
        is_data: it is neither replaceable, nor a directory of the host's system, nor a job's anonymous volume.
    """

    service: Service
    slot: int
    kind: str
    name: str
    mount: Mount
    node_id: str
    is_readable: bool
    is_data: bool


class Inventory:
    """The entries in one state of the swarm. Their facts are worked out when they are asked for."""

    def __init__(self, view: SwarmView, homes: Homes | None = None) -> None:
        self._view = view
        self.homes = homes or Homes(view)
        self._users: dict[str, list[User]] = {}

    @cached_property
    def entries(self) -> list[Entry]:
        """Those of all services, whether they run or not."""
        return [entry for service in self._view.services() for entry in self.of_service(service)]

    def of_service(self, service: Service) -> Iterator[Entry]:
        """The service need not be stored yet."""
        yield from self._mounted(service)
        yield from self._anonymous(service)

    def place_of(self, entry: Entry) -> Place:
        if entry.kind == REMOTE:
            return Place.SHARED_STORAGE
        is_on_several = len(self._nodes_by_name.get(entry.name, ())) > 1
        return Place.EACH_NODE if is_on_several or not has_slots(entry.service.spec) else Place.ONE_NODE

    def on_loss(self, entry: Entry) -> OnLoss:
        service, labels = entry.service, entry.service.spec.labels
        if entry.kind == ANONYMOUS:
            return OnLoss.STARTS_EMPTY
        if entry.kind == REMOTE:
            return OnLoss.WAITS if STATEFUL.of(labels) and not FAILOVER.of(labels) else OnLoss.FAILS_OVER
        if not has_slots(service.spec):
            # no other node takes over the task of a global service
            return OnLoss.WAITS
        # services that share a volume stay together, so if one waits, all do
        companions = self._companions.group_of(service) or [service]
        as_mounted = (replace(each, spec=mounted_spec(self._view, each.spec)) for each in companions)
        if not any(self.homes.waits(each, entry.slot) for each in as_mounted):
            return OnLoss.STARTS_EMPTY
        pool = NODE_POOLS.get(self._view, entry.node_id)
        is_sent_again = pool is not None and entry.name in pool.unchanged_files
        return OnLoss.FAILS_OVER if is_sent_again or self.has_standby_copy(entry) else OnLoss.WAITS

    def has_standby_copy(self, entry: Entry) -> bool:
        copies = (each for each in STANDBYS.all(self._view).values() if each.node_id == entry.node_id)
        return any(each.standby_id and is_part_of(entry.name, each.sources) for each in copies)

    def belonging_to(self, entry: Entry) -> tuple[str, ...]:
        """Return the other data of its node that must move, fail over and be restored with it."""
        if not entry.node_id:
            return ()
        if entry.node_id not in self._users:
            self._users[entry.node_id] = list(users_on(self._view, self.homes, entry.node_id))
        group = group_among(self._users[entry.node_id], (entry.name,))
        return tuple(name for name in group.volumes if name != entry.name)

    @cached_property
    def _nodes_by_name(self) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        for entry in (each for each in self.entries if each.node_id):
            found.setdefault(entry.name, set()).add(entry.node_id)
        return found

    @cached_property
    def _companions(self) -> Companions:
        return Companions(self._view, self.homes)

    def _mounted(self, service: Service) -> Iterator[Entry]:
        if not all_mounts(service.spec):
            return
        spec = mounted_spec(self._view, service.spec)
        for slot in sorted({*self.homes.slots_of(service.id), *planned_slots(service)}):
            for source, mount in writable_sources(spec, service.id, slot):
                is_remote = not is_of_node(mount) or (has_shared_folders(spec.labels) and not source.is_plain)
                local_kind = FOLDER if is_folder(source.name) else VOLUME
                # data that is on no node is listed once
                for node_id in [""] if is_remote else self._nodes_with(service, slot, source.name) or [""]:
                    yield Entry(
                        service=service,
                        slot=slot,
                        kind=REMOTE if is_remote else local_kind,
                        name=self._name_on(source.name, node_id),
                        mount=mount,
                        node_id=node_id,
                        is_readable=source.can_be_saved and not is_remote,
                        is_data=_is_data(spec, source, mount),
                    )

    def _nodes_with(self, service: Service, slot: int, source: str) -> list[str]:
        """Return the node on which a slot has last had a source, even if it is gone there; or a global service's."""
        catalog = self.homes.catalog
        if has_slots(service.spec):
            binding = catalog.newest_binding(service.spec.name, slot, source)
            return [binding.node_id] if binding is not None else []
        ran_on = {task.node_id for task in self.homes.slots_of(service.id).get(slot, ()) if may_be_running(task)}
        node_ids = (node.id for node in self._view.nodes())
        return [each for each in node_ids if each in ran_on or catalog.has_written(service.id, source, each)]

    def _name_on(self, source: str, node_id: str) -> str:
        if not node_id:
            return source
        hostname = node_name(self._view.node(node_id), node_id)
        return source.replace("{{.Node.ID}}", node_id).replace("{{.Node.Hostname}}", hostname)

    def _anonymous(self, service: Service) -> Iterator[Entry]:
        """Those that a single replica has written to are among its mounts instead."""
        for task in filter(may_be_running, self._view.tasks_of_service(service.id)):
            for target, name in task.status.anonymous_volumes.items():
                if target not in task.status.unused_volumes:
                    yield Entry(
                        service=service,
                        slot=task.slot,
                        kind=ANONYMOUS,
                        name=name,
                        mount=Mount(target=target),
                        node_id=task.node_id,
                        is_readable=False,
                        is_data=not is_replaceable(service.spec, target) and not is_job(service.spec),
                    )


def _is_data(spec: ServiceSpec, source: DataSource, mount: Mount) -> bool:
    is_of_system = is_folder(source.name) and not is_data_folder(source.name.replace("{{", ""))
    return not is_of_system and not is_listed_in(REPLACEABLE, spec, mount)
