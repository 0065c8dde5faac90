"""With `shoal stack deploy`, a volume is one volume, as in Compose: all its users and their replicas share a copy."""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.sharing import asks_for_copies, local_volumes
from shoal.core.services.data_sources import DataSource, has_one_slot
from shoal.core.services.stack import follows_compose
from shoal.core.services.stateful import is_stateful, is_stateful_by_default
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.records import CopyState


def keeps_one_copy(view: SwarmView, catalog: Catalog, spec: ServiceSpec) -> bool:
    return follows_compose(view, spec) and can_keep_one_copy(catalog, spec)


def can_keep_one_copy(catalog: Catalog, spec: ServiceSpec) -> bool:
    """Whether a service neither asks for several copies, nor has replicas that already use them."""
    if asks_for_copies(spec):
        return False
    for name in () if has_one_slot(spec) else local_volumes(spec):
        users = sorted(catalog.users(name), key=lambda each: each[1].generation)
        by_slot = {user.slot: copy for copy, user in users if user.service_name == spec.name}
        if len({copy.node_id for copy in by_slot.values() if copy.state != CopyState.LOST}) > 1:
            return False
    return True


def disk_volumes(view: SwarmView, spec: ServiceSpec) -> dict[str, bool]:
    """Like `local_volumes`, without external volumes that no node has on its disk. Those are on a server."""
    own = {name for name, volume in requested_volumes(spec).items() if NAMESPACE_LABEL in volume.labels}
    return {
        name: is_written
        for name, is_written in local_volumes(spec).items()
        if name in own or any(name in (node.volumes or ()) for node in view.nodes())
    }


def waits_for_data(view: SwarmView, catalog: Catalog, spec: ServiceSpec, sources: tuple[DataSource, ...]) -> bool:
    """Like `is_stateful`, but replicas that share one copy wait for it as a single task would."""
    if is_stateful(spec, sources, view.cluster()):
        return True
    has_volume = any(each.is_plain for each in sources)
    return has_volume and is_stateful_by_default(view.cluster()) and keeps_one_copy(view, catalog, spec)
