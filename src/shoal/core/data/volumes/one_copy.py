"""With `shoal stack deploy`, a volume is one volume, as in Compose: all its users and their replicas share a copy.

Three replicas that mount `uploads` therefore run on one node. With `docker stack deploy`, they would spread, and each
node would get a volume of its own.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.sharing import asks_for_copies, local_volumes
from shoal.core.services.data_sources import has_one_slot
from shoal.core.services.stack import follows_compose
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.specs import ServiceSpec


def keeps_one_copy(view: SwarmView, catalog: Catalog, spec: ServiceSpec) -> bool:
    return follows_compose(view, spec) and can_keep_one_copy(catalog, spec)


def can_keep_one_copy(catalog: Catalog, spec: ServiceSpec) -> bool:
    """Whether a service neither asks for several copies, nor has replicas that already use them."""

    def is_split(name: str) -> bool:
        own = (binding for binding in catalog.bindings_in_force(name) if binding.service_name == spec.name)
        return len({binding.node_id for binding in own if not catalog.is_gone(binding)}) > 1

    if asks_for_copies(spec):
        return False
    return has_one_slot(spec) or not any(map(is_split, local_volumes(spec)))


def disk_volumes(view: SwarmView, spec: ServiceSpec) -> dict[str, bool]:
    """Like `local_volumes`, without external volumes that no node has on its disk. Those are on a server."""
    own = {name for name, volume in requested_volumes(spec).items() if NAMESPACE_LABEL in volume.labels}
    return {
        name: is_written
        for name, is_written in local_volumes(spec).items()
        if name in own or any(name in (node.volumes or ()) for node in view.nodes())
    }
