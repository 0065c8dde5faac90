"""Derives what managers up to Shoal 0.5 read about data, and converts what they write. One may lead at any time.

They know no bindings. They list a slot in `Node.data_homes` some time after its task has started. Shoal 0.5 repeats
that in `DataCopy.users`, which outlives the node, and drops the bindings of each record that it writes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.data.copies.provisional import Use, may_have, use_by
from shoal.core.services.data_sources import sources_of
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import DataHome, Node, Task
from shoal.model.volumes.records import Binding, DataRecord

_COMMON_FIELDS = DataHome.__struct_fields__


def listed_bindings(view: SwarmView) -> dict[str, list[tuple[str, DataHome]]]:
    """Return the entries of all lists by source, each with its node."""
    listed: dict[str, list[tuple[str, DataHome]]] = {}
    for node in view.nodes():
        for home in node.data_homes:
            listed.setdefault(home.source, []).append((node.id, home))
    return listed


def current_bindings(view: SwarmView, record: DataRecord, listed: list[tuple[str, DataHome]]) -> Iterable[Binding]:
    """Return a record's bindings, unless an earlier manager has since bound a slot or given a volume up."""
    ranks = {
        (binding.service_name, binding.slot): binding.rank for binding in record.bindings if not binding.is_provisional
    }
    has_bound = any(home.rank > ranks.get((home.service_name, home.slot), -1) for _, home in listed)
    users = [(copy.node_id, home) for copy in record.copies for home in copy.users]
    unlisted = ((view.node(node_id), home.source) for node_id, home in set(users).difference(listed))
    has_given_up = any(node is not None and not may_have(node, source) for node, source in unlisted)
    if record.bindings and not has_bound and not has_given_up:
        return record.bindings
    # a removed node has taken its list along
    of_removed_nodes = [(node_id, home) for node_id, home in users if view.node(node_id) is None]
    bindings = []
    for node_id, home in (*listed, *of_removed_nodes):
        fields = {name: getattr(home, name) for name in _COMMON_FIELDS}
        bindings.append(Binding(node_id=node_id, **fields))
    return bindings


def last_users(view: SwarmView, service_id: str) -> list[tuple[Task, str]]:
    """Return the task that got furthest with each source of each slot. An earlier manager may not have listed it."""
    uses = []
    for task in view.tasks_of_service(service_id):
        for source in sources_of(view.revision_of(task).spec, service_id, task.slot):
            use = use_by(view, task, source.name)
            if use != Use.NONE:
                uses.append((use, task.meta.created_version, task.id, source.name, task))
    # of tasks that got equally far, the newest is sorted last and so remains
    furthest = {}
    for *_, name, task in sorted(uses):
        furthest[task.slot, name] = (task, name)
    return list(furthest.values())


def with_users(record: DataRecord) -> DataRecord:
    """Return a record whose copies repeat their firm bindings."""
    users: dict[str, list[DataHome]] = {}
    for binding in record.bindings:
        if not binding.is_provisional:
            home = DataHome(**{name: getattr(binding, name) for name in _COMMON_FIELDS})
            users.setdefault(binding.node_id, []).append(home)
    copies = (replace(copy, users=tuple(users.get(copy.node_id, ()))) for copy in record.copies)
    return replace(record, copies=tuple(copies))


def with_lists(nodes: Iterable[Node], records: Mapping[str, DataRecord]) -> Iterable[Node]:
    """Yield the nodes with lists that agree with these records, which are by source."""
    users: dict[str, list[DataHome]] = {}
    for record in records.values():
        for copy in record.copies:
            users.setdefault(copy.node_id, []).extend(copy.users)
    for node in nodes:
        of_other_sources = [home for home in node.data_homes if home.source not in records]
        homes = (*of_other_sources, *users.get(node.id, ()))
        if set(homes) == set(node.data_homes):
            yield node
        else:
            yield replace(node, data_homes=homes)
