"""Finds out whether a volume that a spec only names, as for `external: true`, is on shared storage.

Nodes report such volumes. A task must run on a node that has the definition: another would create an empty local one.
"""

from __future__ import annotations

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.unreported_storage import remembered_driver
from shoal.core.services.drivers import has_drivers
from shoal.core.services.shared_storage import as_mounted, merely_named_volumes
from shoal.core.view import SwarmView
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec


def drivers_of_shared(view: SwarmView, spec: ServiceSpec, slot: int = 1) -> dict[str, str]:
    """Return the merely named volumes of a spec that are on shared storage, each with its driver."""
    found: dict[str, str] = {}
    names = merely_named_volumes(spec)
    if not names:
        return {}
    for node in view.nodes():
        reported = node.description.shared_volumes or {}
        found |= {name: reported[name] for name in names if name in reported}
    for name in names:
        if name not in found and (driver := remembered_driver(view, name)):
            found[name] = driver
    return {name: driver for name, driver in found.items() if not _has_used_local_copy(view, spec, slot, name)}


def _has_used_local_copy(view: SwarmView, spec: ServiceSpec, slot: int, name: str) -> bool:
    """A service whose data is on one node keeps it, whatever has that name on another."""
    catalog = Catalog(view)
    bindings = catalog.history(spec.name, slot, name)
    return any(not binding.is_provisional and not catalog.is_gone(binding) for binding in bindings)


def mounted_spec(view: SwarmView, spec: ServiceSpec) -> ServiceSpec:
    """Return a spec that says which of its volumes are on shared storage. It must not be stored."""
    return as_mounted(spec, drivers_of_shared(view, spec))


def reaches(node: Node, name: str, driver: str) -> bool:
    """Whether a task on a node would get the shared volume of this name. One that hasn't said yet may."""
    reported = node.description.shared_volumes
    if name in (node.volumes or ()):
        return False
    # a plugin knows its volumes on every node
    has_plugin = driver != LOCAL_DRIVER and has_drivers(node, [("Volume", driver)])
    return reported is None or name in reported or has_plugin


def undefined_volumes(view: SwarmView, spec: ServiceSpec, node_id: str) -> list[str]:
    """Return the shared volumes in whose place a task that is tied to a node would create an empty local one.

    A local volume that the node already has doesn't count: the service may have been using it.
    """
    node = view.node(node_id)
    shared = drivers_of_shared(view, spec)
    return [
        name
        for name, driver in shared.items()
        if node is not None and not reaches(node, name, driver) and name not in (node.volumes or ())
    ]
