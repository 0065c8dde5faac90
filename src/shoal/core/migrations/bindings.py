"""Gives each slot the binding to its data that Shoal 0.5 and earlier didn't store.

They list a slot in `Node.data_homes` some time after its task has started. Shoal 0.5 repeats that in `DataCopy.users`,
which outlives the node, and drops the bindings of each record that it writes. Shoal 0.6 to 0.8 write both beside the
bindings, and let them overrule those if they differ. So neither may be left once the bindings change without them.
"""

from __future__ import annotations

from shoal.core.data.copies.provisional import may_have
from shoal.core.data.volumes.records import plan_records
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.objects import DataHome
from shoal.model.volumes.records import DATA_RECORDS, Binding, DataRecord


def from_lists(view: SwarmView) -> list[Action]:
    """The records come first: if the writes are cut short, the lists that are left say nothing against them."""
    listed: dict[str, list[tuple[str, DataHome]]] = {}
    for node in view.nodes():
        for home in node.data_homes:
            listed.setdefault(home.source, []).append((node.id, home))
    actions = []
    for source in sorted({*listed, *DATA_RECORDS.keys_mentioning(view, "users")}):
        record = DATA_RECORDS.get(view, source) or DataRecord(copies=())
        copies = tuple(replace(copy, users=()) for copy in record.copies)
        rewritten = DataRecord(copies=copies, bindings=_current_bindings(view, record, listed.get(source, [])))
        if rewritten != record:
            actions.append(DATA_RECORDS.put(view, source, rewritten))
    for node in view.nodes():
        if node.data_homes:
            actions.append(Replace(object=replace(node, data_homes=()), expected_version=node.meta.version))
    return actions


def _current_bindings(view: SwarmView, record: DataRecord, listed: list[tuple[str, DataHome]]) -> tuple[Binding, ...]:
    """Return a record's bindings, unless a manager that knew none has since bound a slot or given a volume up."""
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
    return tuple(
        Binding(node_id=node_id, **{name: getattr(home, name) for name in DataHome.__struct_fields__})
        for node_id, home in (*listed, *of_removed_nodes)
    )


def from_tasks(view: SwarmView) -> list[Action]:
    """Bind the slots that no list has, and store for all whether they wait, before any task of theirs is replaced."""
    return plan_records(view, [service.id for service in view.services()], of_all_data=False)
