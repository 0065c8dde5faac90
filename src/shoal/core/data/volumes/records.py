"""Binds slots to nodes, and stores what has become of their data.

When `db.1` is assigned to node A, the same log entry binds it there, so that no change of the leader can lose that
fact. A later move to B adds a binding of a higher rank, which then is in force.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.provisional import Use, may_have, remaining_bindings, use_by
from shoal.core.data.members.homes import members_of
from shoal.core.data.volumes.anonymous import plan_forgetting
from shoal.core.data.volumes.first_decision import should_wait
from shoal.core.services.data_sources import is_volume_name, keeps_data, planned_slots, sources_of
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import HOME
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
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
    newest = max(history, key=lambda binding: binding.rank, default=None)
    rank, is_restored = task.meta.created_version, False
    if newest is not None:
        is_there = newest.node_id == node_id
        is_of_this_service = service is None or newest.rank >= service.meta.created_version
        if is_there and is_of_this_service and not newest.is_provisional:
            return False
        rank = max(rank, newest.rank + 1)
        is_restored = is_there and newest.is_restored
    binding = Binding(source=source, service_name=spec.name, slot=task.slot, node_id=node_id, rank=rank)
    binding = replace(binding, task_id=task.id, home_label=HOME.of(spec.labels), is_restored=is_restored)
    catalog.set_history(spec.name, task.slot, source, [binding, *history])
    return True


def overriding_binding(view: SwarmView, catalog: Catalog, name: str, slot: int, source: str, node_id: str) -> Binding:
    """Return a binding for a move, a restore or a choice. It outranks all that names the slot's other nodes."""
    ranks = [0, *(binding.rank for binding in catalog.history(name, slot, source))]
    labels: set[str] = set()
    newest = catalog.newest_binding(name, slot, source)
    service = view.service_named(name)
    if service is not None:
        member, tasks = members_of(view, service).homes.get(slot), view.tasks_of_service(service.id)
        ranks += [service.meta.created_version, member.rank if member else 0]
        ranks += [task.meta.created_version for task in tasks if task.node_id]
        labels = {HOME.of(revision.spec.labels) for revision in view.revisions_of(service.id)} - {""}
    return Binding(
        source=source,
        service_name=name,
        slot=slot,
        node_id=node_id,
        rank=max(ranks) + 1,
        former_homes=tuple(sorted(labels)),
        stack=newest.stack if newest is not None else None,
    )


def update_bindings(view: SwarmView, catalog: Catalog, service_id: str) -> set[str]:
    """Follow changed labels, and bind the tasks that have used data without a binding. Return what they used."""
    if not any(keeps_data(revision.spec) for revision in view.revisions_of(service_id)):
        return set()
    used = _last_users(view, service_id)
    for task, source in used:
        spec, node_id = view.revision_of(task).spec, catalog.holder(source, task.node_id)
        key = (spec.name, task.slot, source)
        if all(binding.rank < task.meta.created_version for binding in catalog.history(*key)):
            bind_task(view, catalog, task, source, node_id)
        history = remaining_bindings(view, catalog.history(*key))
        if view.service(service_id) is not None and history[-1].node_id == node_id:
            history[-1] = replace(history[-1], home_label=HOME.of(spec.labels))
        catalog.set_history(*key, history)
    update_waits(view, catalog, service_id)
    return {source for _, source in used}


def _last_users(view: SwarmView, service_id: str) -> list[tuple[Task, str]]:
    """Return the task that got furthest with each source of each slot."""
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


def update_waits(view: SwarmView, catalog: Catalog, service_id: str) -> None:
    """Decide again whether a service's slots wait, also for the sources that only an earlier revision mounts.

    The bindings that name no stack yet get the service's.
    """
    service = view.service(service_id)
    if service is None:
        return
    slots = sorted({*planned_slots(service), *(task.slot for task in view.tasks_of_service(service_id))})
    for revision in sorted(view.revisions_of(service_id), key=lambda revision: revision.spec_version):
        waits = should_wait(view, catalog, service.spec, sources_of(revision.spec, service_id, 1))
        for slot in slots:
            for source in sources_of(revision.spec, service_id, slot):
                key = (service.spec.name, slot, source.name)
                history = [_with_stack(binding, service) for binding in catalog.history(*key)]
                catalog.set_history(*key, [replace(binding, waits=waits) for binding in history])


def _with_stack(binding: Binding, service: Service) -> Binding:
    return replace(binding, stack=stack_label(service.spec)) if binding.stack is None else binding


def plan_records(view: SwarmView, service_ids: Iterable[str], *, of_all_data: bool) -> list[Action]:
    """Return the writes that record where these services' slots have their data, and what has become of it."""
    catalog = Catalog(view)
    for service_id in service_ids:
        update_bindings(view, catalog, service_id)
    if not of_all_data:
        return catalog.plan()
    _limit_unused(view, catalog)
    actions = [*catalog.plan(), *plan_forgetting(view)]
    for source in REPLACEABLE_DATA.all(view):
        if not catalog.copies(source):
            # a later volume of that name is other data
            actions.append(REPLACEABLE_DATA.remove(view, source))
    for record in view.records(NODE_STAMPS.topic):
        node_id = NODE_STAMPS.key_of(record)
        if view.node(node_id) is None:
            actions.append(NODE_STAMPS.remove(view, node_id))
    return actions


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
    given_up = []
    for source in catalog.sources():
        is_removed = may_have(before, source) and not may_have(after, source)
        if is_removed:
            bindings = catalog.firm_bindings_on(source, before.id)
            given_up += [binding for binding in bindings if not view.service_named(binding.service_name)]
    catalog.release(*given_up)
    written = Replace(object=after, expected_version=before.meta.version)
    return [written, *catalog.plan(binding.source for binding in given_up)]


def plan_stamps(view: SwarmView, node_id: str, report: NodeStamps | None) -> list[Action]:
    """Return the write that stores the stamps of a node. `report` is None if its version has none."""
    before = NODE_STAMPS.get(view, node_id)
    if report is None:
        return [NODE_STAMPS.remove(view, node_id)] if before is not None else []
    is_news = report != before if before is not None else bool(report.stamps)
    if is_news:
        return [NODE_STAMPS.put(view, node_id, report)]
    return []


def _limit_unused(view: SwarmView, catalog: Catalog) -> None:
    """Release the oldest bindings of removed services, beyond `MAX_UNUSED_RECORDS`."""
    unused: dict[str, list[Binding]] = {}
    for user in catalog.firm_bindings(*catalog.sources()):
        ends_with_volume = is_volume_name(user.source) and not catalog.is_gone(user)
        if not ends_with_volume and not view.service_named(user.service_name):
            unused.setdefault(user.node_id if view.node(user.node_id) else "", []).append(user)
    for of_node in unused.values():
        catalog.release(*of_node[:-MAX_UNUSED_RECORDS])
