"""Reads and changes the records of data. Whoever wants to know where data is, and in what state, asks here.

A record is read together with what the nodes have reported since it was written. So no decision depends on whether
the leader has stored that yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property

from shoal.core.cluster.feature_levels import can_store_records
from shoal.core.data.copies.generations import accepted, with_stamp
from shoal.core.data.copies.node_lists import listed_users, may_have, plan_lists
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import FOR_MISSING_DATA, wait_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import DataHome, Node, node_name
from shoal.model.states import TaskState
from shoal.model.volumes.records import DATA_RECORDS, NODE_STAMPS, CopyState, DataCopy, DataRecord
from shoal.model.volumes.stamps import Damage, NodeStamps, Stamp


class Catalog:
    """The records in one state of the swarm. Changes stay in this object until `plan` returns them as actions."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._copies: dict[str, tuple[DataCopy, ...]] = {}

    def sources(self) -> list[str]:
        """Return the names of all volumes and the paths of all folders that may have copies."""
        stored = map(DATA_RECORDS.key_of, self._view.records(DATA_RECORDS.topic))
        stamped = (source for report in self._reports.values() for source in report.stamps)
        return sorted({*stored, *stamped, *self._listed})

    def copies(self, source: str) -> tuple[DataCopy, ...]:
        if source not in self._copies:
            self._copies[source] = self._judged(source, self._with_rejoined_hosts(source, self._known(source)))
        return self._copies[source]

    def copy_on(self, source: str, node_id: str) -> DataCopy | None:
        return next((copy for copy in self.copies(source) if copy.node_id == node_id), None)

    def users(self, source: str) -> list[tuple[DataCopy, DataHome]]:
        return [(copy, user) for copy in self.copies(source) for user in copy.users]

    def users_on(self, source: str, node_id: str) -> tuple[DataHome, ...]:
        copy = self.copy_on(source, node_id)
        return copy.users if copy is not None else ()

    def users_of_node(self, node_id: str) -> list[DataHome]:
        return [user for source in self.sources() for user in self.users_on(source, node_id)]

    def used_by(self, service_name: str) -> Iterator[tuple[DataCopy, DataHome]]:
        """Yield the copies of the data that services of this name have kept on the present nodes."""
        for source, by_node in self._listed.items():
            if any(user.service_name == service_name for users in by_node.values() for user in users):
                yield from ((copy, user) for copy, user in self.users(source) if user.service_name == service_name)

    def holder(self, source: str, node_id: str) -> str:
        """Return the node that has a node's copy now: another one if the host left the swarm and joined again."""
        if not _is_away(self._view.node(node_id)):
            return node_id
        return next((copy.node_id for copy in self.copies(source) if node_id in copy.former_node_ids), node_id)

    def stamp(self, source: str, node_id: str) -> Stamp:
        report = self._reports.get(node_id)
        return report.stamps.get(source, Stamp()) if report is not None else Stamp()

    # -- changes

    def add_user(self, node_id: str, user: DataHome) -> None:
        copy = self.copy_on(user.source, node_id) or DataCopy(node_id=node_id)
        others = (each for each in copy.users if _slot(each) != _slot(user))
        self._put(user.source, replace(copy, users=(*others, user)))

    def release(self, source: str, node_id: str) -> None:
        """Record that no slot has its data in a copy any more."""
        if (copy := self.copy_on(source, node_id)) is not None:
            self._put(source, replace(copy, users=()))

    def accept(self, source: str, node_id: str) -> None:
        """Record that whatever a node has now is what its tasks should get."""
        if (copy := self.copy_on(source, node_id)) is not None:
            self._put(source, accepted(copy, self.stamp(source, node_id)))

    def plan(self) -> list[Action]:
        """Return the writes that store all records which were read or changed."""
        view, nodes = self._view, list(self._view.nodes())
        if not can_store_records(view):
            # then only the list of its former node leads to a host that has joined again
            return plan_lists([node for node in nodes if not is_down(node)], self._copies)
        actions = plan_lists(nodes, self._copies)
        for source, copies in self._copies.items():
            if copies != self._stored(source):
                record = DataRecord(copies=copies)
                actions.append(DATA_RECORDS.put(view, source, record) if copies else DATA_RECORDS.remove(view, source))
        return actions

    def _put(self, source: str, copy: DataCopy) -> None:
        others = (each for each in self.copies(source) if each.node_id != copy.node_id)
        self._copies[source] = self._judged(source, [*others, copy])

    # -- bringing a record up to date

    def _stored(self, source: str) -> tuple[DataCopy, ...]:
        record = DATA_RECORDS.get(self._view, source)
        return record.copies if record is not None else ()

    def _known(self, source: str) -> dict[str, DataCopy]:
        copies = {copy.node_id: copy for copy in self._stored(source)}
        listed = self._listed.get(source, {})
        stamped = (node_id for node_id in self._reports if self._reports_intact_stamp(source, node_id))
        for node_id in sorted({*copies, *listed, *stamped}):
            if self._view.node(node_id) is not None:
                copy = copies.get(node_id) or DataCopy(node_id=node_id)
                copies[node_id] = replace(copy, users=tuple(listed.get(node_id, ())))
        return copies

    def _reports_intact_stamp(self, source: str, node_id: str) -> bool:
        stamp = self.stamp(source, node_id)
        return bool(stamp.generation) and not stamp.damage and not is_down(self._view.node(node_id))

    def _with_rejoined_hosts(self, source: str, copies: dict[str, DataCopy]) -> list[DataCopy]:
        for old in [each for each in copies.values() if each.users and _is_away(self._view.node(each.node_id))]:
            nodes = (node for node in self._view.nodes() if not is_down(node) and may_have(node, source))
            if (node := next((each for each in nodes if self._is_same_host(source, old, each)), None)) is None:
                continue
            new = copies.get(node.id) or DataCopy(node_id=node.id)
            users = {_slot(each): each for each in sorted((*old.users, *new.users), key=lambda each: each.generation)}
            former_ids = tuple(sorted({*old.former_node_ids, *new.former_node_ids, old.node_id}))
            continued = new if new.users else old
            copies[node.id] = replace(
                continued, node_id=node.id, users=tuple(users.values()), former_node_ids=former_ids
            )
            del copies[old.node_id]
        return list(copies.values())

    def _is_same_host(self, source: str, copy: DataCopy, node: Node) -> bool:
        stamp, former = self.stamp(source, node.id), self._view.node(copy.node_id)
        if copy.generation in stamp.generations:
            return True
        # Anything less may be a clone, whose older data must not take the place of a host that can still return.
        if former is None:
            return bool(stamp.generation) and self._reports[node.id].daemon_id == copy.daemon_id
        return _name_and_address(former) == _name_and_address(node) and source in (node.volumes or ())

    def _judged(self, source: str, copies: Iterable[DataCopy]) -> tuple[DataCopy, ...]:
        """Return copies with their states, leaving out the lost ones that no slot misses."""
        copies = sorted(copies, key=lambda each: each.node_id)
        users = sorted((user for copy in copies for user in copy.users), key=lambda each: each.generation)
        newest = {_slot(user): user.generation for user in users}
        judged = []
        for copy in (self._as_reported(source, each) for each in copies):
            is_needed = any(user.generation == newest[_slot(user)] for user in copy.users)
            if copy.state != CopyState.LOST and copy.users and not is_needed:
                judged.append(replace(copy, state=CopyState.OUTDATED))
            elif is_needed or (copy.state != CopyState.LOST and self.stamp(source, copy.node_id).generation):
                judged.append(copy)
        return tuple(judged)

    def _as_reported(self, source: str, copy: DataCopy) -> DataCopy:
        if (node := self._view.node(copy.node_id)) is None:
            return replace(copy, state=CopyState.LOST)
        stamp = self.stamp(source, node.id)
        copy = with_stamp(self._view, source, copy, self._reports.get(node.id))
        copy = replace(copy, hostname=node_name(node, node.id))
        if may_have(node, source) and Damage.MISSING not in (copy.damage, stamp.damage):
            return replace(copy, state=CopyState.OUTDATED if copy.damage else CopyState.CURRENT)
        if self._is_loss_announced(source, copy):
            copy = accepted(copy, stamp)
        return replace(copy, state=CopyState.LOST)

    def _is_loss_announced(self, source: str, copy: DataCopy) -> bool:
        """Whether a task says that it starts without a lost copy, or that it will once somebody creates another."""
        for service in filter(None, (self._view.service_named(user.service_name) for user in copy.users)):
            for task in self._view.tasks_of_service(service.id):
                wait = wait_of(task, *FOR_MISSING_DATA)
                is_starting_there = task.node_id == copy.node_id and task.status.state < TaskState.RUNNING
                if (wait is not None and wait.subject == source) or (is_starting_there and task.data_notice):
                    return True
        return False

    @cached_property
    def _listed(self) -> dict[str, dict[str, list[DataHome]]]:
        return listed_users(self._view)

    @cached_property
    def _reports(self) -> dict[str, NodeStamps]:
        return NODE_STAMPS.all(self._view)


def _slot(user: DataHome) -> tuple[str, int]:
    return user.service_name, user.slot


def _is_away(node: Node | None) -> bool:
    return node is None or is_down(node)


def _name_and_address(node: Node) -> tuple[str, str]:
    return node_name(node, node.id), node.status.address
