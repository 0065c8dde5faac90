"""A volume with one copy keeps one copy, as in Compose: all its users and their replicas share it.

Three replicas that mount `uploads` therefore run on one node. That holds in Shoal's stacks, and for any service that is
scaled up from one replica. Only one that another client has created with several replicas has Docker's meaning: its
tasks spread, and each node gets a volume of its own.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.data.volumes.sharing import accepts_copies, asks_for_copies, local_volumes, spreading_setting
from shoal.core.services.data_sources import has_one_slot
from shoal.core.services.defaults import is_replicated
from shoal.core.services.stack import follows_compose, stack_label
from shoal.core.settings.service import STATEFUL
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec


def keeps_one_copy(view: SwarmView, catalog: Catalog, spec: ServiceSpec) -> bool:
    service = view.service_named(spec.name)
    was_scaled_up = service is not None and bool(service.shares_one_copy) and not has_one_slot(spec)
    return (was_scaled_up or follows_compose(view, spec)) and can_keep_one_copy(catalog, spec)


def shares_one_copy(view: SwarmView, service: Service | None, spec: ServiceSpec) -> bool | None:
    """Return what is stored with a spec. That is decided when a service first has several replicas."""
    if service is not None and service.shares_one_copy is not None:
        return service.shares_one_copy
    if service is not None and not has_one_slot(service.spec):
        return False
    if has_one_slot(spec):
        return None
    catalog = Catalog(view)
    return service is not None and any(catalog.surviving_bindings(name) for name in local_volumes(spec))


def check_placement(view: SwarmView, service: Service, stored: ServiceSpec | None, *, is_deployed: bool) -> None:
    """Refuse replicas that can't run on the node with their volume. Raises InvalidArgument.

    `stored`: the spec so far. A service that is spread already stays so.
    """
    spec = service.spec
    is_of_compose = is_deployed or (stored is not None and follows_compose(view, stored))
    if not local_volumes(spec) or not (is_of_compose or service.shares_one_copy):
        return
    others = [other.spec for other in view.services() if other.id != service.id]
    had = local_volumes(stored) if stored is not None else {}
    was_spread = stored is not None and not can_keep_one_copy(Catalog(view), stored)
    for name, writes in sorted(disk_volumes(view, mounted_spec(view, spec)).items()):
        is_change = _is_kept_apart(spec) and not (was_spread and name in had)
        if is_change and (writes or any(local_volumes(other).get(name) for other in others)):
            raise _contradiction(spec, name)
        # a deployment may write a reader before its writer
        if is_deployed and writes and name not in had:
            for other in filter(_is_kept_apart, others):
                if local_volumes(other).get(name) is False and stack_label(other) == stack_label(spec):
                    raise _contradiction(other, name)


def _is_kept_apart(spec: ServiceSpec) -> bool:
    return is_replicated(spec) and bool(spreading_setting(spec)) and not accepts_copies(spec)


def _contradiction(spec: ServiceSpec, volume: str) -> InvalidArgument:
    return InvalidArgument(
        f"volume {volume} has one copy, so all replicas of {spec.name} must run on its node, but "
        f"{spreading_setting(spec)} forbids that: remove that setting, or put the volume on shared storage; "
        f"if each node may have files of its own, add the label {STATEFUL}=false"
    )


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
