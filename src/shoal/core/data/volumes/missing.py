"""Finds the volumes that a service has had and that are gone, as after a lost disk or a recovery on a new host.

The *owners* of a volume are the slots that write to it and would rather wait than start without it. For example,
`pgdata` is removed from the node of `db.1`. Then both `db.1` and a job that mounts `pgdata` wait, until the volume is
restored or created.

No task that mounts one may start, whichever service it belongs to: it would create an empty volume, which the owner
would take for its data.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.cluster.node_references import node_reference
from shoal.core.cluster.recovery import recovery_of
from shoal.core.data.copies.care import Care
from shoal.core.data.copies.damage import damage_kinds_to_refuse, wait_for_copy
from shoal.core.data.volumes.first_decision import Home
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.one_copy import keeps_one_copy
from shoal.core.data.volumes.sharing import created_paths, is_spread
from shoal.core.services.constraint import may_run_on, placement_of
from shoal.core.services.data_sources import (
    has_one_slot,
    has_source,
    is_folder,
    mounted_data,
    mounted_volumes,
    planned_slots,
    read_volumes,
    sources_of,
)
from shoal.core.settings.service import BACKUP_EXTERNAL, STATEFUL
from shoal.core.tasks.data_texts import DataNotice, data_notice, loss_notice
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import FOR_MISSING_DATA, new_wait, wait_of
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_data_folder
from shoal.model.backups import BACKUPS, slot_key
from shoal.model.base import Struct
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import NodeState
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.moves import MOVES, Phase
from shoal.model.volumes.records import Binding, damage_word


class MissingVolume(Struct):
    """`node_id`: where it should be; empty if that node was removed. `found_on`: nodes to which it may have moved."""

    name: str
    service: Service
    slot: int
    node_id: str
    found_on: frozenset[str]


class MissingData:
    """Answers questions about one state of the swarm."""

    def __init__(self, view: SwarmView, homes: Homes) -> None:
        self._view = view
        self._homes = homes
        self._catalog = homes.catalog
        self._by_name: dict[str, list[MissingVolume]] = {}
        self._is_expected: dict[tuple[str, str], bool] = {}

    def named(self, name: str) -> list[MissingVolume]:
        """Return an item for each slot that misses a volume."""
        if name not in self._by_name:
            found = (self._of_slot(name, service, slot) for service, slot in self._owners(name))
            self._by_name[name] = [missing for missing in found if missing is not None]
        return self._by_name[name]

    def of_task(self, task: Task) -> list[MissingVolume]:
        """Return the missing volumes that a pending task would create anew."""
        spec = self._view.revision_of(task).spec

        def concerns(missing: MissingVolume) -> bool:
            """Whether the task would use the very copy that is missing, rather than another of that name."""
            is_own = missing.service.id == task.service_id
            if is_own and (missing.slot == task.slot or not keeps_one_copy(self._view, self._catalog, spec)):
                return missing.slot == task.slot
            if task.node_id:
                return task.node_id == missing.node_id
            binding = self._catalog.newest_binding(spec.name, task.slot, missing.name)
            if binding is not None and not self._catalog.is_gone(binding):
                return False  # it has a volume of that name on another node
            return not missing.node_id or may_run_on(spec, self._view.node(missing.node_id))

        names = sorted(mounted_volumes(spec, task.service_id, task.slot))
        return [missing for name in names for missing in self.named(name) if concerns(missing)]

    def doubt_after_recovery(self, task: Task, home: Home | None) -> Wait | None:
        """Return why a restored state may be wrong about a task's home: its data may have gone on elsewhere since."""
        view, recovery = self._view, recovery_of(self._view)
        if recovery is None or recovery.is_confirmed or home is None or task.replaces or is_folder(home.source):
            return None
        name, here = home.source, node_name(view.node(home.node_ids[0]), home.node_ids[0])
        # if each replica has its own volume of this name, a copy elsewhere means nothing
        is_unique = any(
            has_one_slot(owner.spec) or name not in mounted_volumes(owner.spec, owner.id, slot + 1)
            for owner, slot in self._owners(name)
        )
        if not is_unique:
            return None
        for node in view.nodes():
            if node.id in home.node_ids or is_down(node):
                continue
            there = node_name(node, node.id)
            if node.status.state == NodeState.UNKNOWN:
                return new_wait(WaitKind.VOLUME_REPORT, name, node=there)
            is_known = self._catalog.firm_bindings_on(name, node.id) or self._is_made_by_task(name, node.id)
            if name in (node.volumes or ()) and not is_known:
                return new_wait(WaitKind.CHOICE_OF_COPY, name, node=here, other=there)
        return None

    def expected_on(self, task: Task, node_id: str) -> tuple[str, ...]:
        """Return what a node must not create for a task. Its list of volumes may be stale, and has no folders."""
        spec, node = self._view.revision_of(task).spec, self._view.node(node_id) or Node(id=node_id)
        volumes = (name for name in mounted_volumes(spec, task.service_id, task.slot) if name in (node.volumes or ()))
        names = sorted({*volumes, *filter(is_data_folder, created_paths(spec))})
        return tuple(name for name in names if self._has_owner_used(name, node_id))

    def _has_owner_used(self, name: str, node_id: str) -> bool:
        if (name, node_id) not in self._is_expected:
            owners = self._owners(name)
            self._is_expected[name, node_id] = any(self._has_used(name, owner, slot, node_id) for owner, slot in owners)
        return self._is_expected[name, node_id]

    def refused_on(self, task: Task, node_id: str) -> dict[str, tuple[str, ...]]:
        """Return the damage for which a node must look before it starts a task."""
        spec = self._view.revision_of(task).spec
        own = (source.name for source in sources_of(spec, task.service_id, task.slot))
        return {
            name: damage_kinds_to_refuse(self._view, self._catalog, name, node_id)
            for name in sorted({*own, *mounted_data(spec, task.service_id, task.slot)})
            if any(self._owners(name)) and self._catalog.firm_bindings_on(name, node_id)
        }

    def damage_on(self, task: Task, node_id: str) -> Wait | None:
        """Return why a task must not start on the data that a node is known to have."""
        for name, refused in self.refused_on(task, node_id).items():
            copy = self._catalog.copy_on(name, node_id)
            if copy.is_damaged and damage_word(copy) in refused:
                return wait_for_copy(self._view, name, copy)
        return None

    def notice(self, task: Task, node_id: str) -> DataNotice:
        """Return what is said about a task that starts on data which nobody vouches for; it suspends backups."""
        view, service, spec = self._view, self._view.service(task.service_id), self._view.revision_of(task).spec
        sources = sources_of(spec, task.service_id, task.slot)
        names = [source.name for source in sources if self._catalog.care(source.name) != Care.REPLACEABLE]
        if service is None or not names or BACKUP_EXTERNAL.of(service.spec.labels):
            return DataNotice()
        place = node_name(view.node(node_id), node_id)
        own = next((missing for missing in self.of_task(task) if missing.service.id == service.id), None)
        if own is not None:
            old = f"node {node_name(view.node(own.node_id), own.node_id)}" if own.node_id else "its earlier node"
            return DataNotice(
                text=f"goes on with the volume {own.name} that node {place} has: it no longer exists on {old}"
            )
        for lost in self._homes.lost(service, task.slot, names):
            node = view.node(lost.node_id)
            if node is None:
                return DataNotice(text=data_notice(lost.source, node, lost.node_id), starts_empty=True)
            return DataNotice(text=loss_notice(lost.source, node, lost.node_id), starts_empty=True)
        if not wait_of(task, *FOR_MISSING_DATA) or self._was_restored_for(task, spec.name):
            return DataNotice()
        text = f"started on node {place} with a volume that was missing and has not been restored, so it may be empty"
        return DataNotice(text=text)

    def _was_restored_for(self, task: Task, service_name: str) -> bool:
        """Whether a restore of a task's slot has succeeded since the task was created."""
        for move in MOVES.all(self._view).values():
            is_done_since = move.phase == Phase.DONE and move.ended_at_ns >= task.meta.created_at_ns
            if move.is_restore and is_done_since and (service_name, task.slot) in move.slots:
                return True
        return False

    def _has_used(self, name: str, service: Service, slot: int, node_id: str) -> bool:
        """Whether this very service has used a source on a node, rather than an earlier service of its name.

        Removing a stack and its data, and deploying it again, is how people start over.
        """
        if BACKUP_EXTERNAL.of(service.spec.labels):
            return False  # it fills an empty volume by itself
        newest = self._catalog.newest_binding(service.spec.name, slot, name)
        if newest is not None and newest.is_resent:
            return False
        if has_one_slot(service.spec) and self._was_saved(name, service, slot):
            return True
        return any(
            binding.node_id == node_id and not binding.is_provisional and binding.rank > service.meta.created_version
            for binding in self._catalog.history(service.spec.name, slot, name)
        )

    def _owners(self, name: str) -> Iterator[tuple[Service, int]]:
        """Yield the slots that write to a source, and would rather wait than start without it."""
        if self._catalog.care(name) == Care.REPLACEABLE:
            return
        for service in self._homes.writers_of(name):
            spec = service.spec
            is_saved = BACKUPS.get(self._view, slot_key(spec.name, 1)) is not None and not STATEFUL.is_set(spec.labels)
            if is_saved or self._homes.waits(service):
                yield from ((service, slot) for slot in planned_slots(service) if has_source(service, slot, name))

    def _of_slot(self, name: str, service: Service, slot: int) -> MissingVolume | None:
        """Return a volume as missing if a slot's binding or backup shows that it had data, which is gone."""
        view, binding = self._view, self._catalog.newest_binding(service.spec.name, slot, name)
        node_id, rank = "", binding.rank if binding else 0
        if binding is None:
            is_missing = self._was_saved(name, service, slot)
        elif view.node(binding.node_id) is not None:
            node_id, is_missing = binding.node_id, self._catalog.is_gone(binding)
        else:
            # without backups, removing its node is how a user gives the data up
            is_missing = BACKUPS.get(view, slot_key(service.spec.name, slot)) is not None
        if not is_missing or BACKUP_EXTERNAL.of(service.spec.labels):
            return None

        def is_other_data(other: Binding) -> bool:
            """Whether a binding shows a copy to be an older one, or one that this service has used separately."""
            return other.rank < rank or other.service_name == service.spec.name

        found_on = set()
        for node in view.nodes():
            if name not in (node.volumes or ()) or not may_run_on(service.spec, node):
                continue
            has_other_data = any(map(is_other_data, self._catalog.firm_bindings_on(name, node.id)))
            if not has_other_data and not self._is_made_by_task(name, node.id):
                found_on.add(node.id)
        return MissingVolume(name=name, service=service, slot=slot, node_id=node_id, found_on=frozenset(found_on))

    def _is_made_by_task(self, name: str, node_id: str) -> bool:
        """Whether a node has a volume only because a global service, or a reader that is tied to it, mounts one."""
        tasks = (task for task in self._view.tasks_of_node(node_id) if task.container is None)
        specs = {task.service_id: self._view.revision_of(task).spec for task in tasks}
        readers = (spec for id_, spec in specs.items() if name in read_volumes(spec, id_, 1))
        return any(is_spread(spec) or placement_of(spec).constraints for spec in readers)

    def _was_saved(self, name: str, service: Service, slot: int) -> bool:
        state = BACKUPS.get(self._view, slot_key(service.spec.name, slot))
        if state is None or state.succeeded_at_ns < service.meta.created_at_ns:
            return False
        return any(snapshot.volume == name for snapshot in state.snapshots)


def new_place(view: SwarmView, missing: Sequence[MissingVolume], home: Home | None) -> str:
    """Return the only node that has all of a task's missing volumes and the rest of its data, or nothing."""
    nodes = frozenset.intersection(*(volume.found_on for volume in missing))
    if home is not None and home.is_own and all(home.source != volume.name for volume in missing):
        nodes &= set(home.node_ids)
    # what a failed restore has left is about to be discarded
    nodes -= {
        move.spare_id for move in MOVES.all(view).values() if not move.is_tidy and missing[0].name in move.volumes
    }
    return min(nodes) if len(nodes) == 1 else ""


def missing_wait(view: SwarmView, missing: MissingVolume) -> Wait:
    name, node = missing.name, node_name(view.node(missing.node_id), missing.node_id)
    if node:
        details = {"place": f"node {node}", "options": ""}
    else:
        details = {"place": "all nodes", "options": "--node NODE "}
    details["command"] = f"docker volume create {name}, on {node or 'one node'}"
    others = sorted(node_name(holder, holder.id) for holder in view.nodes() if name in (holder.volumes or ()))
    if not others:
        return new_wait(WaitKind.MISSING_DATA, name, **details)
    # a restore doesn't choose among the nodes that have a copy
    home = view.node(missing.node_id)
    details["options"] = f"--node {node_reference(view, home) if home is not None else 'NODE'} "
    details |= {"others": ", ".join(others), "service": missing.service.spec.name}
    return new_wait(WaitKind.MISSING_DATA_WITH_COPIES, name, **details)
