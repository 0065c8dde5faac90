"""Reads and changes the records of data. Whoever wants to know where data is, and in what state, asks here.

For example, the slot `db.1` has used the volume `data` on node A, and was then restored on node B. Its `history` has
two firm bindings. The one to B is in force, so B's copy is current and A's is outdated. If somebody removes the volume
on B, that copy is lost: `newest_binding` still names B, but `surviving_binding` names A.

A record is read together with what the nodes have reported since it was written. So no decision depends on whether
the leader has stored that yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import filterfalse
from typing import NamedTuple

from shoal.core.data.copies.care import Care, care_for
from shoal.core.data.copies.generations import accepted, with_stamp
from shoal.core.data.copies.provisional import may_have, remaining_bindings
from shoal.core.services.data_sources import has_source, is_folder
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import FOR_MISSING_DATA, wait_of
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_within
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Node, node_name
from shoal.model.states import TaskState
from shoal.model.volumes.records import DATA_RECORDS, NODE_STAMPS, Binding, CopyState, DataCopy, DataRecord
from shoal.model.volumes.stamps import REPLACEMENTS, Damage, NodeStamps, Stamp

_NO_RECORD = DataRecord(copies=())


class _Entry(NamedTuple):
    """A record while it is worked on: its copies by node, and its bindings by service name and slot."""

    copies: dict[str, DataCopy]
    slots: dict[tuple[str, int], list[Binding]]


class Catalog:
    """The records in one state of the swarm. Changes stay in this object until `plan` returns them as actions."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._entries: dict[str, _Entry] = {}
        self._cares: dict[str, Care] = {}
        self._copies_with_states: dict[str, dict[str, DataCopy]] = {}

    def sources(self) -> list[str]:
        """Return the names of all volumes and the paths of all folders that may have copies."""
        stored = map(DATA_RECORDS.key_of, self._view.records(DATA_RECORDS.topic))
        stamped = (source for report in self._reports.values() for source in report.stamps)
        return sorted({*stored, *stamped})

    def parts_of(self, source: str) -> list[str]:
        """Return a volume, or a folder and the recorded ones inside it."""
        if not is_folder(source):
            return [source]
        return [folder for folder in self._folders if is_within(folder, source)]

    # -- bindings

    def history(self, service_name: str, slot: int, source: str) -> list[Binding]:
        """Return a slot's bindings, the one in force last."""
        return self._entry(source).slots.get((service_name, slot), [])

    def newest_binding(self, service_name: str, slot: int, source: str) -> Binding | None:
        """Return the binding that is in force for a slot, even if its copy is gone."""
        return next(reversed(self.history(service_name, slot, source)), None)

    def surviving_binding(self, service_name: str, slot: int, source: str) -> Binding | None:
        """Like `newest_binding`, but if that copy is gone, return the newest that is left."""
        return next(filterfalse(self.is_gone, reversed(self.history(service_name, slot, source))), None)

    def node_id(self, service_name: str, slot: int, source: str) -> str:
        """Return the node of a slot's surviving binding, or nothing."""
        binding = self.surviving_binding(service_name, slot, source)
        return binding.node_id if binding is not None else ""

    def surviving_bindings(self, source: str) -> list[Binding]:
        """Return the surviving binding of each slot that has one."""
        slots = sorted(self._entry(source).slots)
        bindings = (self.surviving_binding(service_name, slot, source) for service_name, slot in slots)
        return list(filter(None, bindings))

    def is_gone(self, binding: Binding) -> bool:
        """Whether its volume or its node has been removed."""
        node = self._view.node(binding.node_id)
        return node is None or not (binding.is_provisional or may_have(node, binding.source))

    def is_given_up(self, binding: Binding) -> bool:
        """Whether its data is lost, and its service goes on without mounting it."""
        service = self._view.service_named(binding.service_name)
        is_dropped = service is not None and not has_source(service, binding.slot, binding.source)
        return is_dropped and self.copy_of(binding).state == CopyState.LOST

    def firm_bindings(self, *sources: str) -> list[Binding]:
        """Return the firm bindings of all slots, oldest first."""
        firm = []
        for source in sources:
            for history in self._entry(source).slots.values():
                firm += [binding for binding in history if not binding.is_provisional]
        return sorted(firm, key=lambda binding: binding.rank)

    def bindings_in_force(self, source: str) -> list[Binding]:
        """Return the newest firm binding of each slot."""
        newest_by_slot = {}
        for binding in self.firm_bindings(source):
            newest_by_slot[binding.service_name, binding.slot] = binding
        return list(newest_by_slot.values())

    def firm_bindings_on(self, source: str, node_id: str) -> list[Binding]:
        return [binding for binding in self.firm_bindings(source) if binding.node_id == node_id]

    def firm_bindings_of_node(self, node_id: str) -> list[Binding]:
        return [binding for source in self.sources() for binding in self.firm_bindings_on(source, node_id)]

    def firm_bindings_of_service(self, service_name: str) -> list[Binding]:
        sources = DATA_RECORDS.keys_mentioning(self._view, service_name)
        return [binding for binding in self.firm_bindings(*sorted(sources)) if binding.service_name == service_name]

    # -- copies

    def copies(self, source: str) -> tuple[DataCopy, ...]:
        return tuple(self._copies(source).values())

    def copy_on(self, source: str, node_id: str) -> DataCopy:
        """A copy that the record doesn't have counts as lost."""
        return self._copies(source).get(node_id, DataCopy(node_id=node_id, state=CopyState.LOST))

    def copy_of(self, binding: Binding) -> DataCopy:
        return self.copy_on(binding.source, binding.node_id)

    def holder(self, source: str, node_id: str) -> str:
        """Return the node that has a node's copy now: another one if the host left the swarm and joined again."""
        for copy in self._entry(source).copies.values():
            if node_id in copy.former_node_ids:
                return copy.node_id
        return node_id

    def care(self, source: str) -> Care:
        """Return what a source is worth, according to all services that have written to it."""
        if source not in self._cares:
            bound_names = {name for name, _ in self._entry(source).slots}
            # global services have no bindings, so only the stamps name them
            stamped_ids: set[str] = set()
            for node_id in self._reports:
                stamped_ids.update(self.stamp(source, node_id).service_ids)
            writers = (*map(self._view.service_named, bound_names), *map(self._view.service, stamped_ids))
            self._cares[source] = care_for(self._view, source, filter(None, writers))
        return self._cares[source]

    def has_written(self, service_id: str, source: str, node_id: str) -> bool:
        """Whether a node has a source to which a service has written there. This is all that global services leave."""
        stamp = self.stamp(source, node_id)
        return service_id in stamp.service_ids and stamp.damage != Damage.MISSING

    def stamp(self, source: str, node_id: str) -> Stamp:
        report = self._reports.get(node_id)
        return report.stamps.get(source, Stamp()) if report is not None else Stamp()

    # -- changes

    def set_history(self, service_name: str, slot: int, source: str, bindings: list[Binding]) -> None:
        self._entry(source).slots[service_name, slot] = bindings
        self._copies_with_states.pop(source, None)

    def bind(self, binding: Binding) -> None:
        key = (binding.service_name, binding.slot, binding.source)
        self.set_history(*key, remaining_bindings(self._view, (*self.history(*key), binding)))

    def release(self, *bindings: Binding) -> None:
        for binding in bindings:
            key = (binding.service_name, binding.slot, binding.source)
            self.set_history(*key, [other for other in self.history(*key) if other != binding])

    def accept(self, source: str, node_id: str) -> None:
        """Record that whatever a node has now is what its tasks should get."""
        self._entry(source).copies[node_id] = accepted(self.copy_on(source, node_id), self.stamp(source, node_id))
        del self._copies_with_states[source]

    def plan(self, sources: Iterable[str] | None = None) -> list[Action]:
        """Return the writes that store these records, or all that were read."""
        actions = []
        for source in dict.fromkeys(self._entries if sources is None else sources):
            record = self._record(source)
            if record == self._stored(source):
                continue
            if record == _NO_RECORD:
                actions.append(DATA_RECORDS.remove(self._view, source))
            else:
                actions.append(DATA_RECORDS.put(self._view, source, record))
        return actions

    def _record(self, source: str) -> DataRecord:
        """Return a record as it should be stored. A firm binding goes when its copy is no longer listed."""
        kept = []
        for _, history in sorted(self._entry(source).slots.items()):
            for binding in history:
                if binding.is_provisional or binding.node_id in self._copies(source):
                    kept.append(binding)
        return DataRecord(copies=self.copies(source), bindings=tuple(kept))

    # -- bringing a record up to date

    def _stored(self, source: str) -> DataRecord:
        return DATA_RECORDS.get(self._view, source) or _NO_RECORD

    def _entry(self, source: str) -> _Entry:
        """Read a record on first use, and bring its bindings up to date with the tasks and nodes."""
        if source not in self._entries:
            record = self._stored(source)
            entry = self._entries[source] = _Entry({copy.node_id: copy for copy in record.copies}, {})
            for binding in record.bindings:
                entry.slots.setdefault((binding.service_name, binding.slot), []).append(binding)
            entry.slots.update(
                {slot: remaining_bindings(self._view, bindings) for slot, bindings in entry.slots.items()}
            )
            for node_id in sorted({binding.node_id for binding in self.firm_bindings(source)}):
                node = self._view.node(node_id)
                if node is None or is_down(node):
                    self._follow_rejoined_host(source, entry.copies.get(node_id, DataCopy(node_id=node_id)))
        return self._entries[source]

    def _follow_rejoined_host(self, source: str, old: DataCopy) -> None:
        """If the host of a copy has joined again as a new node, give that node the copy and its bindings."""
        for node in self._view.nodes():
            if not is_down(node) and may_have(node, source) and self._is_same_host(source, old, node):
                self._transfer_copy(source, old, node)
                return

    def _transfer_copy(self, source: str, old: DataCopy, node: Node) -> None:
        copies = self._entries[source].copies
        new = copies.get(node.id, DataCopy(node_id=node.id))
        former_ids = tuple(sorted({*old.former_node_ids, *new.former_node_ids, old.node_id}))
        continued = new if self.firm_bindings_on(source, node.id) else old
        copies[node.id] = replace(continued, node_id=node.id, former_node_ids=former_ids)
        copies.pop(old.node_id, None)
        for binding in self.firm_bindings_on(source, old.node_id):
            self.release(binding)
            self.bind(replace(binding, node_id=node.id))

    def _is_same_host(self, source: str, copy: DataCopy, node: Node) -> bool:
        """Whether a node is the host of a copy under a new id. The copy's last generation proves it."""
        stamp, former = self.stamp(source, node.id), self._view.node(copy.node_id)
        if copy.generation in stamp.generations:
            return True
        # Anything less may be a clone, whose older data must not take the place of a host that can still return.
        if former is None:
            return bool(stamp.generation) and self._reports[node.id].daemon_id == copy.daemon_id
        return _name_and_address(former) == _name_and_address(node) and source in (node.volumes or ())

    def _copies(self, source: str) -> dict[str, DataCopy]:
        if source not in self._copies_with_states:
            self._copies_with_states[source] = {copy.node_id: copy for copy in self._with_states(source)}
        return self._copies_with_states[source]

    def _with_states(self, source: str) -> Iterator[DataCopy]:
        """Yield the copies, leaving out the lost ones that no slot misses."""
        known = self._entry(source).copies
        used = {binding.node_id for binding in self.firm_bindings(source)}
        needed = {binding.node_id for binding in self.bindings_in_force(source)}
        left_behind = used - needed
        stamped = (node_id for node_id in self._reports if self._reports_intact_stamp(source, node_id))
        for node_id in sorted({*known, *used, *stamped}):
            copy = self._as_reported(source, known.get(node_id, DataCopy(node_id=node_id)))
            exists = copy.state != CopyState.LOST
            if exists and node_id in left_behind:
                yield replace(copy, state=CopyState.OUTDATED)
            elif node_id in needed or (exists and self.stamp(source, node_id).generation):
                yield copy

    def _reports_intact_stamp(self, source: str, node_id: str) -> bool:
        stamp = self.stamp(source, node_id)
        return bool(stamp.generation) and not stamp.damage and not is_down(self._view.node(node_id))

    def _as_reported(self, source: str, copy: DataCopy) -> DataCopy:
        """Return a copy in the state that follows from its node's last report, whichever slots use it."""
        node = self._view.node(copy.node_id)
        if node is None:
            return replace(copy, state=CopyState.LOST)
        stamp = self.stamp(source, node.id)
        copy = with_stamp(self._view, source, copy, self._reports.get(node.id))
        if copy.damage and self.care(source) == Care.REPLACEABLE:
            copy = accepted(copy, stamp)
        elif copy.damage in REPLACEMENTS and stamp.is_rebuilt and self.care(source) == Care.REBUILT:
            copy = replace(accepted(copy, stamp), is_accepted=False)
        copy = replace(copy, hostname=node_name(node, node.id))
        if may_have(node, source) and Damage.MISSING not in (copy.damage, stamp.damage):
            return replace(copy, state=CopyState.OUTDATED if copy.damage else CopyState.CURRENT)
        if self._is_loss_announced(source, copy):
            copy = accepted(copy, stamp)
        return replace(copy, state=CopyState.LOST)

    def _is_loss_announced(self, source: str, copy: DataCopy) -> bool:
        """Whether a task says that it starts without a lost copy, or that it will once somebody creates another."""
        names = {binding.service_name for binding in self.firm_bindings_on(source, copy.node_id)}
        for service in filter(None, map(self._view.service_named, names)):
            for task in self._view.tasks_of_service(service.id):
                wait = wait_of(task, *FOR_MISSING_DATA)
                is_starting_there = task.node_id == copy.node_id and task.status.state < TaskState.RUNNING
                if (wait is not None and wait.subject == source) or (is_starting_there and task.data_notice):
                    return True
        return False

    @cached_property
    def _folders(self) -> list[str]:
        return list(filter(is_folder, map(DATA_RECORDS.key_of, self._view.records(DATA_RECORDS.topic))))

    @cached_property
    def _reports(self) -> dict[str, NodeStamps]:
        return NODE_STAMPS.all(self._view)


def _name_and_address(node: Node) -> tuple[str, str]:
    return node_name(node, node.id), node.status.address
