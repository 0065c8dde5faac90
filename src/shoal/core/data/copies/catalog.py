"""Reads and changes the records of data. Whoever wants to know where data is, and in what state, asks here.

A record is read together with what the nodes have reported since it was written. So no decision depends on whether
the leader has stored that yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import filterfalse
from typing import NamedTuple

from shoal.core.cluster.feature_levels import can_store_records
from shoal.core.data.copies.care import Care, care_for
from shoal.core.data.copies.earlier_managers import converted, listed_bindings, with_lists, with_users
from shoal.core.data.copies.generations import accepted, with_stamp
from shoal.core.data.copies.provisional import may_have, settled
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import FOR_MISSING_DATA, wait_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.objects import DataHome, Node, node_name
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
        self._judged: dict[str, dict[str, DataCopy]] = {}

    def sources(self) -> list[str]:
        """Return the names of all volumes and the paths of all folders that may have copies."""
        stored = map(DATA_RECORDS.key_of, self._view.records(DATA_RECORDS.topic))
        stamped = (source for report in self._reports.values() for source in report.stamps)
        return sorted({*stored, *stamped, *self._listed})

    # -- bindings

    def history(self, service_name: str, slot: int, source: str) -> list[Binding]:
        """Return a slot's bindings, the one in force last."""
        return self._entry(source).slots.get((service_name, slot), [])

    def newest_binding(self, service_name: str, slot: int, source: str) -> Binding | None:
        return next(reversed(self.history(service_name, slot, source)), None)

    def surviving_binding(self, service_name: str, slot: int, source: str) -> Binding | None:
        """Like `binding`, but if that copy is gone, return the newest that is left."""
        return next(filterfalse(self.is_gone, reversed(self.history(service_name, slot, source))), None)

    def node_id(self, service_name: str, slot: int, source: str) -> str:
        place = self.surviving_binding(service_name, slot, source)
        return place.node_id if place is not None else ""

    def surviving_bindings(self, source: str) -> list[Binding]:
        return list(filter(None, (self.surviving_binding(*slot, source) for slot in sorted(self._entry(source).slots))))

    def is_gone(self, binding: Binding) -> bool:
        """Whether its volume or its node has been removed."""
        node = self._view.node(binding.node_id)
        return node is None or not (binding.is_provisional or may_have(node, binding.source))

    def firm_bindings(self, *sources: str) -> list[Binding]:
        """Return the firm bindings of all slots, oldest first."""
        bindings = (each for name in sources for history in self._entry(name).slots.values() for each in history)
        return sorted((each for each in bindings if not each.is_provisional), key=lambda each: each.rank)

    def bindings_in_force(self, source: str) -> list[Binding]:
        return list({(each.service_name, each.slot): each for each in self.firm_bindings(source)}.values())

    def firm_bindings_on(self, source: str, node_id: str) -> list[Binding]:
        return [each for each in self.firm_bindings(source) if each.node_id == node_id]

    def firm_bindings_of_node(self, node_id: str) -> list[Binding]:
        return [user for source in self.sources() for user in self.firm_bindings_on(source, node_id)]

    def firm_bindings_of_service(self, service_name: str) -> list[Binding]:
        sources = set(DATA_RECORDS.keys_mentioning(self._view, service_name))
        sources.update(
            home.source for each in self._listed.values() for _, home in each if home.service_name == service_name
        )
        return [each for each in self.firm_bindings(*sorted(sources)) if each.service_name == service_name]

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
        copies = self._entry(source).copies.values()
        return next((copy.node_id for copy in copies if node_id in copy.former_node_ids), node_id)

    def care(self, source: str) -> Care:
        if source not in self._cares:
            named = map(self._view.service_named, {name for name, _ in self._entry(source).slots})
            # global services have no bindings
            ids = {each for node_id in self._reports for each in self.stamp(source, node_id).service_ids}
            self._cares[source] = care_for(self._view, source, filter(None, (*named, *map(self._view.service, ids))))
        return self._cares[source]

    def stamp(self, source: str, node_id: str) -> Stamp:
        report = self._reports.get(node_id)
        return report.stamps.get(source, Stamp()) if report is not None else Stamp()

    # -- changes

    def set_history(self, service_name: str, slot: int, source: str, bindings: list[Binding]) -> None:
        self._entry(source).slots[service_name, slot] = bindings
        self._judged.pop(source, None)

    def bind(self, binding: Binding) -> None:
        key = (binding.service_name, binding.slot, binding.source)
        self.set_history(*key, settled(self._view, (*self.history(*key), binding)))

    def release(self, *bindings: Binding) -> None:
        for binding in bindings:
            key = (binding.service_name, binding.slot, binding.source)
            self.set_history(*key, [each for each in self.history(*key) if each != binding])

    def accept(self, source: str, node_id: str) -> None:
        """Record that whatever a node has now is what its tasks should get."""
        self._entry(source).copies[node_id] = accepted(self.copy_on(source, node_id), self.stamp(source, node_id))
        del self._judged[source]

    def plan(self, sources: Iterable[str] | None = None, changed_nodes: Iterable[Node] = ()) -> list[Action]:
        """Return the writes that store these records, or all that were read. An entry can write a node only once."""
        view, can_store = self._view, can_store_records(self._view)
        records = {source: self._record(source) for source in (self._entries if sources is None else sources)}
        # without records, only the list of its former node leads to a host that has joined again
        nodes = {node.id: node for node in view.nodes() if can_store or not is_down(node)}
        nodes |= {node.id: node for node in changed_nodes}
        actions: list[Action] = [
            Replace(object=node, expected_version=node.meta.version)
            for node in with_lists(nodes.values(), records)
            if node is not view.node(node.id)
        ]
        for source, record in records.items():
            if can_store and record != self._stored(source):
                is_empty = record == _NO_RECORD
                actions.append(
                    DATA_RECORDS.remove(view, source) if is_empty else DATA_RECORDS.put(view, source, record)
                )
        return actions

    def _record(self, source: str) -> DataRecord:
        bindings = (each for _, history in sorted(self._entry(source).slots.items()) for each in history)
        kept = tuple(each for each in bindings if each.is_provisional or each.node_id in self._copies(source))
        return with_users(DataRecord(copies=self.copies(source), bindings=kept))

    # -- bringing a record up to date

    def _stored(self, source: str) -> DataRecord:
        return DATA_RECORDS.get(self._view, source) or _NO_RECORD

    def _entry(self, source: str) -> _Entry:
        if source not in self._entries:
            record = self._stored(source)
            entry = self._entries[source] = _Entry({copy.node_id: copy for copy in record.copies}, {})
            for binding in converted(self._view, record, self._listed.get(source, [])):
                entry.slots.setdefault((binding.service_name, binding.slot), []).append(binding)
            entry.slots.update({slot: settled(self._view, bindings) for slot, bindings in entry.slots.items()})
            for node_id in sorted({each.node_id for each in self.firm_bindings(source)}):
                if (node := self._view.node(node_id)) is None or is_down(node):
                    self._follow_rejoined_host(source, entry.copies.get(node_id, DataCopy(node_id=node_id)))
        return self._entries[source]

    def _follow_rejoined_host(self, source: str, old: DataCopy) -> None:
        nodes = (node for node in self._view.nodes() if not is_down(node) and may_have(node, source))
        if (node := next((each for each in nodes if self._is_same_host(source, old, each)), None)) is None:
            return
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
        stamp, former = self.stamp(source, node.id), self._view.node(copy.node_id)
        if copy.generation in stamp.generations:
            return True
        # Anything less may be a clone, whose older data must not take the place of a host that can still return.
        if former is None:
            return bool(stamp.generation) and self._reports[node.id].daemon_id == copy.daemon_id
        return _name_and_address(former) == _name_and_address(node) and source in (node.volumes or ())

    def _copies(self, source: str) -> dict[str, DataCopy]:
        if source not in self._judged:
            self._judged[source] = {copy.node_id: copy for copy in self._with_states(source)}
        return self._judged[source]

    def _with_states(self, source: str) -> Iterator[DataCopy]:
        """Yield the copies, leaving out the lost ones that no slot misses."""
        known = self._entry(source).copies
        used, needed = (
            {each.node_id for each in some} for some in (self.firm_bindings(source), self.bindings_in_force(source))
        )
        stamped = (node_id for node_id in self._reports if self._reports_intact_stamp(source, node_id))
        for node_id in sorted({*known, *used, *stamped}):
            copy = self._as_reported(source, known.get(node_id, DataCopy(node_id=node_id)))
            if copy.state != CopyState.LOST and node_id in used - needed:
                yield replace(copy, state=CopyState.OUTDATED)
            elif node_id in needed or (copy.state != CopyState.LOST and self.stamp(source, node_id).generation):
                yield copy

    def _reports_intact_stamp(self, source: str, node_id: str) -> bool:
        stamp = self.stamp(source, node_id)
        return bool(stamp.generation) and not stamp.damage and not is_down(self._view.node(node_id))

    def _as_reported(self, source: str, copy: DataCopy) -> DataCopy:
        if (node := self._view.node(copy.node_id)) is None:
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
        names = {each.service_name for each in self.firm_bindings_on(source, copy.node_id)}
        for service in filter(None, map(self._view.service_named, names)):
            for task in self._view.tasks_of_service(service.id):
                wait = wait_of(task, *FOR_MISSING_DATA)
                is_starting_there = task.node_id == copy.node_id and task.status.state < TaskState.RUNNING
                if (wait is not None and wait.subject == source) or (is_starting_there and task.data_notice):
                    return True
        return False

    @cached_property
    def _listed(self) -> dict[str, list[tuple[str, DataHome]]]:
        return listed_bindings(self._view)

    @cached_property
    def _reports(self) -> dict[str, NodeStamps]:
        return NODE_STAMPS.all(self._view)


def _name_and_address(node: Node) -> tuple[str, str]:
    return node_name(node, node.id), node.status.address
