"""Finds the data that a swarm would lose with a node. Pure."""

from __future__ import annotations

from shoal.core.data.copies.care import Care
from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import is_volume_name
from shoal.core.settings.service import QUORUM, STATEFUL
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.model.objects import Node, node_name
from shoal.model.volumes.records import Binding, CopyState
from shoal.model.volumes.standby import STANDBYS

MAX_NAMED_SOURCES = 5


def loss_by_removal(view: SwarmView, node: Node) -> str:
    """Return why a node must not be removed unless a person gives up its data, or nothing."""
    sources = only_copies(view, node)
    if not sources:
        return ""
    listed = ", ".join(map(source_text, sources[:MAX_NAMED_SOURCES]))
    others = f" and {len(sources) - MAX_NAMED_SOURCES} more" if len(sources) > MAX_NAMED_SOURCES else ""
    has_standby = any(each.node_id == node.id and each.standby_id for each in STANDBYS.all(view).values())
    recovery = (
        f"shoal node failover {node_name(node, node.id)}" if has_standby else "shoal volume restore --node NODE VOLUME"
    )
    return (
        f"node {node_name(node, node.id)} has the only copy of {listed}{others}: bring the node back and drain it, or "
        f"run `{recovery}` first; to give that data up, add --force"
    )


def only_copies(view: SwarmView, node: Node) -> list[str]:
    catalog = Catalog(view)
    return [source for source in catalog.sources() if _is_only_copy(view, catalog, source, node.id)]


def _is_only_copy(view: SwarmView, catalog: Catalog, source: str, node_id: str) -> bool:
    if catalog.copy_on(source, node_id).state == CopyState.LOST or catalog.care(source) == Care.REPLACEABLE:
        return False
    bindings = catalog.bindings_in_force(source)
    if not bindings:
        # a global service has no bindings
        holders = {copy.node_id for copy in catalog.copies(source) if copy.state != CopyState.LOST}
        return is_volume_name(source) and holders == {node_id}
    return any(binding.node_id == node_id and _is_missed(view, catalog, binding) for binding in bindings)


def _is_missed(view: SwarmView, catalog: Catalog, binding: Binding) -> bool:
    """Whether a slot's data is nowhere else, and nobody has said that it can do without."""
    # a folder for which no task waits may be the same on all hosts
    if not is_volume_name(binding.source) and not binding.waits:
        return False
    service = view.service_named(binding.service_name)
    if service is not None and STATEFUL.of(service.spec.labels) is False:
        return False
    if service is not None and QUORUM.of(service.spec.labels):
        # the other members rebuild it
        members = catalog.firm_bindings_of_service(binding.service_name)
        return all(other.node_id == binding.node_id or catalog.is_gone(other) for other in members)
    return True
