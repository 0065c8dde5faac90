"""Keeps the records of nodes up to date: which slots have data there, and which volumes exist."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from shoal.core.services.data_sources import is_volume_name, keeps_data, sources_of
from shoal.core.view import SwarmView
from shoal.core.volumes.homes import Certainty, Homes
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import DataHome, Node, Service

# Records of a volume end with the volume. Nodes don't report their directories, so each keeps this many records of bind
# mounts whose services are gone.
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


def plan_records(view: SwarmView, service_ids: Iterable[str]) -> list[Replace]:
    """Return the writes that record the homes of these services' slots, one for each node concerned."""
    homes, changed = Homes(view), dict[str, dict[tuple[str, int, str], DataHome]]()
    nodes: dict[str, Node] = {}
    for service_id in service_ids:
        for node, home in missing_records(view, homes, service_id):
            if node.id not in nodes:
                nodes[node.id], changed[node.id] = node, {_key(each): each for each in node.data_homes}
            changed[node.id][_key(home)] = home
    return [
        Replace(
            object=replace(node, data_homes=_limited(view, changed[node.id].values())),
            expected_version=node.meta.version,
        )
        for node in nodes.values()
    ]


def given_records(view: SwarmView, service: Service, slots: Mapping[int, str]) -> list[Replace]:
    """Return the writes which record that slots have their data on these nodes, whatever was recorded before."""
    generation = 1 + max((home.generation for node in view.nodes() for home in node.data_homes), default=0)
    given: dict[str, list[DataHome]] = {}
    for slot, node_id in slots.items():
        for source in sources_of(service.spec, service.id, slot):
            home = DataHome(service_name=service.spec.name, slot=slot, source=source.name, generation=generation)
            given.setdefault(node_id, []).append(home)
    return [
        Replace(
            object=replace(node, data_homes=tuple({_key(each): each for each in (*node.data_homes, *homes)}.values())),
            expected_version=node.meta.version,
        )
        for node_id, homes in given.items()
        if (node := view.node(node_id)) is not None
    ]


def with_volumes(view: SwarmView, node: Node, volumes: tuple[str, ...] | None) -> Node:
    """Return a node that has these volumes. The record of one that is gone stays while a service would miss it."""
    listed = frozenset(volumes or ())

    def is_kept(home: DataHome) -> bool:
        may_exist = volumes is None or home.source in listed or not is_volume_name(home.source)
        return may_exist or view.service_named(home.service_name) is not None

    return replace(node, volumes=volumes, data_homes=tuple(filter(is_kept, node.data_homes)))


def _key(home: DataHome) -> tuple[str, int, str]:
    return home.service_name, home.slot, home.source


def _limited(view: SwarmView, homes: Iterable[DataHome]) -> tuple[DataHome, ...]:
    ordered = sorted(homes, key=lambda home: home.generation)
    unused = [each for each in ordered if not is_volume_name(each.source) and not view.service_named(each.service_name)]
    dropped = frozenset(map(_key, unused[:-MAX_UNUSED_RECORDS]))
    return tuple(each for each in ordered if _key(each) not in dropped)
