"""Binds slots to nodes, and stores what has become of their data."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.cluster.feature_levels import can_store_records
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.earlier_managers import last_users
from shoal.core.data.copies.provisional import may_have, settled
from shoal.core.data.members.homes import members_of
from shoal.core.data.volumes.first_decision import should_wait
from shoal.core.services.data_sources import is_volume_name, keeps_data, planned_slots, sources_of
from shoal.core.settings.service import HOME
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.volumes.records import NODE_STAMPS, REPLACEABLE_DATA, Binding
from shoal.model.volumes.stamps import NodeStamps

# The record of a volume ends with the volume. Of folders and lost copies, this many users whose services are gone are
# kept for each node, and for all removed nodes together.
MAX_UNUSED_RECORDS = 500


def bind_task(view: SwarmView, catalog: Catalog, task: Task, source: str, node_id: str) -> bool:
    """Bind a slot to the node that its task gets, provisionally; return False if it is bound there for good."""
    spec, service = view.revision_of(task).spec, view.service(task.service_id)
    history = catalog.history(spec.name, task.slot, source)
    newest = max(history, key=lambda each: each.rank, default=None)
    rank, is_restored = task.meta.created_version, False
    if newest is not None:
        is_there = newest.node_id == node_id
        if is_there and not newest.is_provisional and (service is None or newest.rank >= service.meta.created_version):
            return False
        rank, is_restored = max(rank, newest.rank + 1), is_there and newest.is_restored
    binding = Binding(source=source, service_name=spec.name, slot=task.slot, node_id=node_id, rank=rank)
    binding = replace(binding, task_id=task.id, home_label=HOME.of(spec.labels), is_restored=is_restored)
    catalog.set_history(spec.name, task.slot, source, [binding, *history])
    return True


def overriding_binding(view: SwarmView, catalog: Catalog, name: str, slot: int, source: str, node_id: str) -> Binding:
    """Return a binding for a move, a restore or a choice. It outranks all that names the slot's other nodes."""
    ranks, labels = [0, *(each.rank for each in catalog.history(name, slot, source))], set()
    if (service := view.service_named(name)) is not None:
        member, tasks = members_of(view, service).homes.get(slot), view.tasks_of_service(service.id)
        ranks += [service.meta.created_version, member.rank if member else 0]
        ranks += [task.meta.created_version for task in tasks if task.node_id]
        labels = {HOME.of(each.spec.labels) for each in view.revisions_of(service.id)} - {""}
    return Binding(
        source=source,
        service_name=name,
        slot=slot,
        node_id=node_id,
        rank=max(ranks) + 1,
        former_homes=tuple(sorted(labels)),
    )


def update_bindings(view: SwarmView, catalog: Catalog, service_id: str) -> set[str]:
    """Follow changed labels, and bind the tasks that an earlier manager has placed. Return what the tasks have used."""
    if not any(keeps_data(each.spec) for each in view.revisions_of(service_id)):
        return set()
    used = last_users(view, service_id)
    for task, source in used:
        spec, node_id = view.revision_of(task).spec, catalog.holder(source, task.node_id)
        key = (spec.name, task.slot, source)
        if all(each.rank < task.meta.created_version for each in catalog.history(*key)):
            bind_task(view, catalog, task, source, node_id)
        history = settled(view, catalog.history(*key))
        if view.service(service_id) is not None and history[-1].node_id == node_id:
            history[-1] = replace(history[-1], home_label=HOME.of(spec.labels))
        catalog.set_history(*key, history)
    update_waits(view, catalog, service_id)
    return {source for _, source in used}


def update_waits(view: SwarmView, catalog: Catalog, service_id: str) -> None:
    if (service := view.service(service_id)) is None:
        return
    slots = sorted({*planned_slots(service), *(task.slot for task in view.tasks_of_service(service_id))})
    for revision in sorted(view.revisions_of(service_id), key=lambda each: each.spec_version):
        waits = should_wait(view, catalog, service.spec, sources_of(revision.spec, service_id, 1))
        for slot in slots:
            for source in sources_of(revision.spec, service_id, slot):
                key = (service.spec.name, slot, source.name)
                catalog.set_history(*key, [replace(each, waits=waits) for each in catalog.history(*key)])


def plan_records(view: SwarmView, service_ids: Iterable[str], *, of_all_data: bool) -> list[Action]:
    """Return the writes that record where these services' slots have their data, and what has become of it."""
    catalog = Catalog(view)
    for service_id in service_ids:
        update_bindings(view, catalog, service_id)
    if not of_all_data:
        return catalog.plan()
    _limit_unused(view, catalog)
    reporters = map(NODE_STAMPS.key_of, view.records(NODE_STAMPS.topic))
    # a later volume of that name is other data
    ended = (REPLACEABLE_DATA.remove(view, each) for each in REPLACEABLE_DATA.all(view) if not catalog.copies(each))
    return [*catalog.plan(), *ended, *(NODE_STAMPS.remove(view, each) for each in reporters if view.node(each) is None)]


def given_records(view: SwarmView, service: Service, slots: Mapping[int, str]) -> list[Action]:
    """Return the writes which record that slots have their data on these nodes, whatever was recorded before."""
    catalog = Catalog(view)
    for slot, node_id in slots.items():
        for source in sources_of(service.spec, service.id, slot):
            catalog.bind(overriding_binding(view, catalog, service.spec.name, slot, source.name, node_id))
            catalog.accept(source.name, node_id)
    return catalog.plan()


def plan_volume_list(view: SwarmView, before: Node, after: Node) -> list[Action]:
    """Return the writes that store a node's volumes. One that is removed after its service is given up, not lost."""
    catalog = Catalog(view)
    removed = [each for each in catalog.sources() if may_have(before, each) and not may_have(after, each)]
    given_up = [
        each
        for name in removed
        for each in catalog.firm_bindings_on(name, before.id)
        if not view.service_named(each.service_name)
    ]
    catalog.release(*given_up)
    return catalog.plan((each.source for each in given_up), [after])


def plan_stamps(view: SwarmView, node_id: str, report: NodeStamps | None) -> list[Action]:
    """Return the write that stores the stamps of a node. `report` is None if its version has none."""
    before = NODE_STAMPS.get(view, node_id)
    if report is None:
        return [NODE_STAMPS.remove(view, node_id)] if before is not None else []
    is_news = report != before if before is not None else bool(report.stamps)
    return [NODE_STAMPS.put(view, node_id, report)] if is_news and can_store_records(view) else []


def _limit_unused(view: SwarmView, catalog: Catalog) -> None:
    unused: dict[str, list[Binding]] = {}
    for user in catalog.firm_bindings(*catalog.sources()):
        ends_with_volume = is_volume_name(user.source) and not catalog.is_gone(user)
        if not ends_with_volume and not view.service_named(user.service_name):
            unused.setdefault(user.node_id if view.node(user.node_id) else "", []).append(user)
    for of_node in unused.values():
        catalog.release(*of_node[:-MAX_UNUSED_RECORDS])
