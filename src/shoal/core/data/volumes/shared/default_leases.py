"""Which services get a lease without asking for one, and keep it.

`shoal deploy` gives a lease to a new service that alone writes to a volume on shared storage. No file mentions that
lease, so a second label marks it as a default. A later spec with neither label, as from any stack deployment, keeps
both. A spec with only the mark has had its lease removed on purpose.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from shoal.core.cluster.feature_levels import can_store_records, has_level
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec, reaches
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import keeps_data, planned_slots, runs_once
from shoal.core.services.defaults import is_replicated
from shoal.core.services.drivers import drivers_of, has_drivers
from shoal.core.services.scheduled_runs import has_scheduled_runs, with_ending_tasks
from shoal.core.services.shared_storage import (
    as_mounted,
    exclusive_shared_volumes,
    have_common_files,
    shared_volumes,
    writable_mounts,
)
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import (
    DEFAULT_LEASE_LABEL,
    DEPENDS_ON,
    FAILOVER,
    QUORUM,
    SHARED_DATA,
    STATEFUL,
    has_default_lease,
)
from shoal.core.view import SwarmView
from shoal.model.base import Spec, replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Node, Service
from shoal.model.specs import ServiceSpec

# outlasts an election, and the restart of a daemon for an upgrade
DURATION = "60s"
_LABELS = (FAILOVER.label, DEFAULT_LEASE_LABEL)


class DefaultLease(Spec):
    """The labels that give a new service its lease, and what its author is told."""

    name: str
    labels: dict[str, str]
    notice: str


def default_leases(
    view: SwarmView, specs: Sequence[ServiceSpec], removed: Collection[str], of_plugins: Collection[str]
) -> list[DefaultLease]:
    """Return the leases for the new services of a stack.

    `removed`: the services that its deployment prunes. `of_plugins`: volumes that plugins have, even if no node has
    used them yet.
    """
    if not can_store_records(view):
        return []
    replaced = {*removed, *(spec.name for spec in specs)}
    mounted = [as_mounted(mounted_spec(view, spec), of_plugins) for spec in specs]
    staying = [mounted_spec(view, other.spec) for other in view.services() if other.spec.name not in replaced]
    leases = []
    for as_written, spec in zip(specs, mounted, strict=True):
        if view.service_named(spec.name) is not None or not _suits_default_lease(spec):
            continue
        written_by_others = _written_by_other_servers(spec, [*mounted, *staying])
        volumes = [
            mount.source
            for mount in writable_mounts(spec, exclusive_shared_volumes(spec))
            if not any(have_common_files(mount, other) for other in written_by_others if other.source == mount.source)
        ]
        nodes = [node for node in possible_nodes(view, as_written) if has_level(node)]
        if volumes and len(nodes) > 1:
            labels = dict.fromkeys(_LABELS, DURATION)
            leases.append(DefaultLease(name=spec.name, labels=labels, notice=_notice(spec.name, volumes[0])))
    return leases


def with_kept_lease(view: SwarmView, service: Service, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of an update with the service's default lease, if it says nothing against that."""
    stored = service.spec
    if has_default_lease(spec.labels) and STATEFUL.of(spec.labels) is True:
        labels = {label: text for label, text in spec.labels.items() if label not in _LABELS}
        return replace(spec, labels=labels)
    if DEFAULT_LEASE_LABEL in spec.labels or not has_default_lease(stored.labels):
        return spec
    if not _suits_default_lease(mounted_spec(view, spec)):
        return spec
    kept = {label: stored.labels[label] for label in _LABELS}
    return replace(spec, labels=spec.labels | kept)


def possible_nodes(view: SwarmView, spec: ServiceSpec) -> list[Node]:
    """Return the nodes that could run a service, also if they are down or drained at present."""
    drivers = drivers_of(spec)
    suitable = [node for node in view.nodes() if may_run_on(spec, node) and has_drivers(node, drivers)]
    for name, driver in drivers_of_shared(view, spec).items():
        suitable = [node for node in suitable if reaches(node, name, driver)]
    return suitable


def _suits_default_lease(spec: ServiceSpec) -> bool:
    """The number of replicas doesn't count, so that a lease outlasts a time with more of them."""
    if not shared_volumes(spec) or not is_replicated(spec) or _ends(spec):
        return False
    has_own_setting = FAILOVER.is_stated(spec.labels) or STATEFUL.is_set(spec.labels) or QUORUM.of(spec.labels)
    allows_second_writer = may_overlap(spec) or SHARED_DATA.of(spec.labels)
    # with data on its node too, a task can't fail over without losing that
    return not has_own_setting and not allows_second_writer and not keeps_data(spec)


def _ends(spec: ServiceSpec) -> bool:
    return runs_once(spec) or has_scheduled_runs(with_ending_tasks(spec))


def _written_by_other_servers(spec: ServiceSpec, everything: Sequence[ServiceSpec]) -> list[Mount]:
    """A migration or a nightly job beside a database doesn't show that the database tolerates a second server."""
    awaited = set()
    for other in everything:
        awaited |= {name for name, condition in DEPENDS_ON.of(other.labels) if condition == "completed"}
    written = []
    for other in everything:
        ends = _ends(other) or other.name in awaited
        if other.name == spec.name or ends:
            continue
        for slot in planned_slots(Service(id="", spec=other)):
            written += writable_mounts(other, shared_volumes(other, slot), slot)
    return written


def _notice(service_name: str, volume: str) -> str:
    return (
        f"Service {service_name} gets a lease of {DURATION}, so that volume {volume} never has two writers when a host "
        f"is cut off. The price: its task stops while the managers have no majority for that long. "
        f'To wait for its host instead, add {STATEFUL}: "true" to deploy.labels.'
    )
