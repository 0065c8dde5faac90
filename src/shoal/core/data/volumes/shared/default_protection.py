"""Which services are protected from a second writer without asking for it, and stay so.

A new service that alone writes to a volume on shared storage is protected, whichever client creates it. No file
mentions the label that does it, so a second label marks it as a default.

On a plugin's volume, the service gets a lease. A later spec with neither label keeps both. A spec with only the mark
has had its lease removed on purpose. The lease becomes a wait if a task shows that the plugin mounts a file server.

On a file server, a lease isn't enough (`file_servers.py`), so the service waits for its host. That mark stays, and the
service waits whenever its spec says nothing else. So an owner who ends one wait doesn't give up the later ones.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec, reaches
from shoal.core.data.volumes.shared.file_servers import on_file_servers
from shoal.core.orchestrate.phase import rollout_of, with_rollout
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import has_named_volumes, keeps_data, planned_slots, runs_once, sources_of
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
from shoal.core.services.stateful import is_stateful
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import (
    DEFAULT_LEASE_LABEL,
    DEFAULT_WAIT_LABEL,
    DEPENDS_ON,
    FAILOVER,
    QUORUM,
    SHARED_DATA,
    STATEFUL,
    has_default_lease,
    waits_for_host,
)
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.base import Spec, replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Node, Service
from shoal.model.specs import ReplicatedService, ServiceMode, ServiceSpec

# outlasts an election, and the restart of a daemon for an upgrade
DURATION = "60s"
_LEASE = {FAILOVER.label: DURATION, DEFAULT_LEASE_LABEL: DURATION}
_WAIT = {STATEFUL.label: "true", DEFAULT_WAIT_LABEL: "true"}


class DefaultProtection(Spec):
    """The labels that protect a new service, and what its author is told."""

    name: str
    labels: dict[str, str]
    notice: str


def default_protections(
    view: SwarmView, specs: Sequence[ServiceSpec], removed: Collection[str], of_plugins: Collection[str]
) -> list[DefaultProtection]:
    """Return the protections for the new services of a stack.

    `removed`: the services that its deployment prunes. `of_plugins`: volumes that plugins have, even if no node has
    used them yet.
    """
    replaced = {*removed, *(spec.name for spec in specs)}
    mounted = [as_mounted(mounted_spec(view, spec), of_plugins) for spec in specs]
    staying = [mounted_spec(view, other.spec) for other in view.services() if other.spec.name not in replaced]
    found = []
    for as_written, spec in zip(specs, mounted, strict=True):
        if view.service_named(spec.name) is not None or not _takes_default(spec):
            continue
        written_by_others = _written_by_other_servers(spec, [*mounted, *staying])
        volumes = [
            mount.source
            for mount in writable_mounts(spec, exclusive_shared_volumes(spec))
            if not any(have_common_files(mount, other) for other in written_by_others if other.source == mount.source)
        ]
        if volumes and (protection := _protection(view, as_written, spec, volumes)):
            found.append(protection)
    return found


def with_default_protection(view: SwarmView, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of a new service whose client hasn't asked for its protection."""
    if not has_named_volumes(spec):
        return spec
    # a client may leave the mode out
    judged = replace(spec, mode=ServiceMode(replicated=ReplicatedService())) if spec.mode == ServiceMode() else spec
    for protection in default_protections(view, [judged], (), ()):
        spec = replace(spec, labels=spec.labels | protection.labels)
    return spec


def _protection(
    view: SwarmView, as_written: ServiceSpec, spec: ServiceSpec, volumes: Sequence[str]
) -> DefaultProtection | None:
    """`spec`: as it is mounted. `volumes`: those that it alone writes to."""
    if is_stateful(spec, sources_of(spec, "", 1), view.cluster()):
        return None  # it waits for the data on its node anyway
    if served := on_file_servers(view, as_written, volumes):
        # even with one node: waiting costs nothing there, and the swarm may get a second
        return DefaultProtection(name=spec.name, labels=_WAIT, notice=_wait_notice(spec.name, served[0]))
    if _suits_default_lease(spec) and sum(node.has_described_itself for node in possible_nodes(view, as_written)) > 1:
        return DefaultProtection(name=spec.name, labels=_LEASE, notice=_lease_notice(spec.name, volumes[0]))
    return None


def with_kept_protection(view: SwarmView, service: Service, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of an update with the service's protection, if it says nothing against that."""
    stored, spec = service.spec, _with_kept_lease(view, service.spec, spec)
    ends_lease = has_default_lease(stored.labels) and not FAILOVER.of(spec.labels)
    if ends_lease and on_file_servers(view, spec):
        return _with_wait_for_lease(spec)
    if not _keeps_wait(view, stored, spec):
        return spec
    if DEFAULT_WAIT_LABEL not in stored.labels and waits_for_host(spec.labels):
        return spec  # the mark would make a change of an unchanged file
    kept = {DEFAULT_WAIT_LABEL: "true"} if FAILOVER.of(spec.labels) else _WAIT
    return replace(spec, labels=kept | spec.labels)


def plan_wait_for_lease(view: SwarmView, service: Service) -> list[Action]:
    """Let a service with a default lease on a file server wait for its host instead.

    That is no new release: its task keeps running, an update stays as far as it is, and so does a rollback's target.
    """
    spec = service.spec
    if not has_default_lease(spec.labels) or STATEFUL.is_set(spec.labels) or not on_file_servers(view, spec):
        return []
    unused_version = max(revision.spec_version for revision in view.revisions_of(service.id)) + 1
    changed = replace(service, spec=_with_wait_for_lease(spec), spec_version=unused_version)
    return [Replace(object=with_rollout(changed, rollout_of(service)), expected_version=service.meta.version)]


def _with_wait_for_lease(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec that waits for its host instead of having a default lease."""
    return replace(spec, labels=_WAIT | _without_lease(spec))


def with_present_wait(view: SwarmView, service: Service, earlier: ServiceSpec) -> ServiceSpec:
    """Return the spec for a rollback. A service that waits on a file server goes on so, whatever it did earlier."""
    if not _keeps_wait(view, service.spec, earlier):
        return earlier
    if waits_for_host(service.spec.labels) and not waits_for_host(earlier.labels):
        return replace(earlier, labels=_without_lease(earlier) | _WAIT)
    return with_kept_protection(view, service, earlier)


def _keeps_wait(view: SwarmView, stored: ServiceSpec, spec: ServiceSpec) -> bool:
    """Whether a service has waited on a file server, by default or by its own label, and stays on shared storage."""
    is_waiting = waits_for_host(stored.labels) and bool(on_file_servers(view, stored))
    return (is_waiting or DEFAULT_WAIT_LABEL in stored.labels) and bool(shared_volumes(mounted_spec(view, spec)))


def _with_kept_lease(view: SwarmView, stored: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    if has_default_lease(spec.labels) and STATEFUL.of(spec.labels) is True:
        return replace(spec, labels=_without_lease(spec))
    if DEFAULT_LEASE_LABEL in spec.labels or not has_default_lease(stored.labels):
        return spec
    if not _suits_default_lease(mounted_spec(view, spec)):
        return spec
    return replace(spec, labels=spec.labels | {label: stored.labels[label] for label in _LEASE})


def _without_lease(spec: ServiceSpec) -> dict[str, str]:
    return {label: text for label, text in spec.labels.items() if label not in _LEASE}


def possible_nodes(view: SwarmView, spec: ServiceSpec) -> list[Node]:
    """Return the nodes that could run a service, also if they are down or drained at present."""
    drivers = drivers_of(spec)
    suitable = [node for node in view.nodes() if may_run_on(spec, node) and has_drivers(node, drivers)]
    for name, driver in drivers_of_shared(view, spec).items():
        suitable = [node for node in suitable if reaches(node, name, driver)]
    return suitable


def _takes_default(spec: ServiceSpec) -> bool:
    """The number of replicas doesn't count, so that a lease outlasts a time with more of them."""
    if not shared_volumes(spec) or not is_replicated(spec) or _ends(spec):
        return False
    has_own_setting = FAILOVER.of(spec.labels) or STATEFUL.is_set(spec.labels) or QUORUM.of(spec.labels)
    allows_second_writer = may_overlap(spec) or SHARED_DATA.of(spec.labels)
    return not has_own_setting and not allows_second_writer


def _suits_default_lease(spec: ServiceSpec) -> bool:
    # with data on its node too, a task can't fail over without losing that
    return _takes_default(spec) and not FAILOVER.is_stated(spec.labels) and not keeps_data(spec)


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


def _lease_notice(service_name: str, volume: str) -> str:
    return (
        f"Service {service_name} gets a lease of {DURATION}: if its host is cut off, its task is killed before another "
        f"one gets volume {volume}. The price: its task stops while the managers have no majority for that long. "
        f"The plugin must take the volume away from the old host. If it can't, wait for "
        f'that host instead: add {STATEFUL}: "true" to deploy.labels.'
    )


def _wait_notice(service_name: str, volume: str) -> str:
    return (
        f"Service {service_name} will wait for its host if that is down, because a host that is only cut off can still "
        f"write to volume {volume} later. `shoal status` then says how to go on elsewhere. "
        f'If late writes do its files no harm, add {STATEFUL}: "false" to deploy.labels.'
    )
