"""Keeps the records of data up to date with what tasks have done and nodes have reported."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from shoal.core.cluster.feature_levels import can_store_records
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.homes import Certainty, Homes
from shoal.core.services.data_sources import is_volume_name, keeps_data, sources_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.objects import DataHome, Node, Service
from shoal.model.volumes.records import NODE_STAMPS, CopyState
from shoal.model.volumes.stamps import NodeStamps

# The record of a volume ends with the volume. Of folders and lost copies, this many users whose services are gone are
# kept for each node, and for all removed nodes together.
MAX_UNUSED_RECORDS = 500


def missing_records(view: SwarmView, homes: Homes, service_id: str) -> Iterator[tuple[Node, DataHome]]:
    """Yield what only the tasks of a service show so far: its slots' current copies, with their nodes."""
    revisions = {task.spec_version: task for task in view.tasks_of_service(service_id) if task.container is None}
    if not any(keeps_data(view.revision_of(task).spec) for task in revisions.values()):
        return
    for slot, tasks in homes.slots_of(service_id).items():
        specs = [view.revision_of(task).spec for task in tasks]
        for source in {each.name: None for spec in specs for each in sources_of(spec, service_id, slot)}:
            copies = homes.copies(service_id, specs[0].name, slot, source)
            if not copies or copies[-1].is_recorded or copies[-1].certainty == Certainty.MAY_HAVE_STARTED:
                continue
            current, node = copies[-1], view.node(copies[-1].node_id)
            recorded = [copy.node_id for copy in copies if copy.is_recorded]
            if node is not None and recorded[-1:] != [node.id]:
                yield (
                    node,
                    DataHome(service_name=specs[0].name, slot=slot, source=source, generation=current.generation),
                )


def plan_records(view: SwarmView, service_ids: Iterable[str], *, of_all_data: bool) -> list[Action]:
    """Return the writes that record where these services' slots have their data, and what has become of it."""
    homes = Homes(view)
    for node, user in [each for service_id in service_ids for each in missing_records(view, homes, service_id)]:
        homes.catalog.add_user(node.id, user)
    if not of_all_data:
        return homes.catalog.plan()
    _limit_unused(view, homes.catalog)
    reporters = map(NODE_STAMPS.key_of, view.records(NODE_STAMPS.topic))
    return [*homes.catalog.plan(), *(NODE_STAMPS.remove(view, each) for each in reporters if view.node(each) is None)]


def given_records(view: SwarmView, service: Service, slots: Mapping[int, str]) -> list[Action]:
    """Return the writes which record that slots have their data on these nodes, whatever was recorded before."""
    catalog = Catalog(view)
    for slot, node_id in slots.items():
        for source in sources_of(service.spec, service.id, slot):
            generation = 1 + max((user.generation for _, user in catalog.users(source.name)), default=0)
            user = DataHome(service_name=service.spec.name, slot=slot, source=source.name, generation=generation)
            catalog.add_user(node_id, user)
            catalog.accept(source.name, node_id)
    return catalog.plan()


def plan_stamps(view: SwarmView, node_id: str, report: NodeStamps | None) -> list[Action]:
    """Return the write that stores the stamps of a node. `report` is None if its version has none."""
    before = NODE_STAMPS.get(view, node_id)
    if report is None:
        return [NODE_STAMPS.remove(view, node_id)] if before is not None else []
    is_news = report != before if before is not None else bool(report.stamps)
    return [NODE_STAMPS.put(view, node_id, report)] if is_news and can_store_records(view) else []


def _limit_unused(view: SwarmView, catalog: Catalog) -> None:
    unused: dict[str, list[tuple[int, str, str]]] = {}
    for source in catalog.sources():
        for copy in catalog.copies(source):
            ends_with_volume = is_volume_name(source) and copy.state != CopyState.LOST
            if not ends_with_volume and not any(view.service_named(user.service_name) for user in copy.users):
                of_node = unused.setdefault(copy.node_id if view.node(copy.node_id) else "", [])
                of_node += [(user.generation, source, copy.node_id) for user in copy.users]
    for of_node in unused.values():
        for _, source, node_id in sorted(of_node)[:-MAX_UNUSED_RECORDS]:
            catalog.release(source, node_id)
