"""Tells people about services that would get a second writer on shared storage if their node were cut off.

A database on NFS keeps writing when its node loses only the managers. They call that node down, and start a second
server on the same files. A lease prevents that, and so does waiting for the node; a service with neither is at risk.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.data.volumes.shared.default_leases import possible_nodes
from shoal.core.data.volumes.sharing import stack_label
from shoal.core.services.data_sources import has_one_slot, keeps_data
from shoal.core.services.scheduled_runs import with_ending_tasks
from shoal.core.services.shared_storage import (
    exclusive_shared_volumes,
    have_common_files,
    shared_volumes,
    storage_of,
    writable_mounts,
)
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import FAILOVER, SHARED_DATA, STATEFUL
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.deployments import Remark
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.status.finding import Finding


def second_writer_findings(view: SwarmView, homes: Homes, service: Service) -> Iterator[Finding]:
    volume = _volume_at_risk(view, service.spec)
    if not volume:
        return
    spec = mounted_spec(view, service.spec)
    if homes.waits(replace(service, spec=spec)):
        return
    # a lease would declare the service's folders to be on shared storage too
    stops_first = "--update-order stop-first --rollback-order stop-first " if may_overlap(spec) else ""
    leasable = "" if keeps_data(spec) else stops_first + spec.name
    yield causes.SECOND_WRITER.about(
        service, service.meta.created_at_ns, volume=volume, leasable=leasable, stack=stack_label(spec)
    )


def ended_lease(view: SwarmView, service: Service, changed: Service) -> list[str]:
    """Return a warning if a change takes away the lease that kept a second writer from a volume."""
    if not FAILOVER.of(service.spec.labels):
        return []
    volume = _volume_at_risk(view, changed.spec)
    if not volume:
        return []
    warning = (
        f"service {changed.spec.name} loses its lease, which keeps a second task from writing to volume {volume} when "
        f"its node is cut off; set the label {FAILOVER}, or {STATEFUL}=true to wait for that node"
    )
    return [warning]


def further_writers(view: SwarmView, service: Service, changed: Service) -> list[str]:
    """Return a warning if a volume whose only writer has a lease gets several writers."""
    if not FAILOVER.of(service.spec.labels):
        return []
    before, after = mounted_spec(view, service.spec), mounted_spec(view, changed.spec)
    still_exclusive = exclusive_shared_volumes(after)
    shared = [name for name in exclusive_shared_volumes(before) if name in shared_volumes(after)]
    return [
        f"volume {name} has had one writer; further tasks of {after.name} write to it too: for a database, keep one "
        "replica"
        for name in shared
        if name not in still_exclusive and not has_one_slot(after)
    ]


def writers_of_other_stacks(view: SwarmView, specs: Sequence[ServiceSpec]) -> Iterator[Remark]:
    """Yield an obstacle for each server that would begin to write to the files of another stack's leased server."""
    with_lease = [other.spec for other in view.services() if FAILOVER.of(other.spec.labels)]
    if not with_lease:
        return
    for spec in specs:
        if SHARED_DATA.of(spec.labels):
            continue
        gained = _gained_mounts(view, spec)
        for other in with_lease:
            theirs = _exclusive_mounts(view, other)
            common = [
                mount.source for mount in gained if any(have_common_files(mount, their_mount) for their_mount in theirs)
            ]
            if common and stack_label(other) != stack_label(spec):
                text = (
                    f"volume {common[0]} has the files to which service {other.name} writes, and two writers can ruin "
                    f'them: give it other storage, or if both are meant to write, add {SHARED_DATA}: "true" to '
                    "deploy.labels"
                )
                yield Remark(name=spec.name, text=text, topic="mount", detail=common[0])


def _gained_mounts(view: SwarmView, spec: ServiceSpec) -> list[Mount]:
    """Return the shared storage that a spec alone writes to, and that its deployed service doesn't."""
    stored = view.service_named(spec.name)
    before = {storage_of(mount) for mount in _exclusive_mounts(view, stored.spec)} if stored is not None else set()
    return [mount for mount in _exclusive_mounts(view, spec) if storage_of(mount) not in before]


def _exclusive_mounts(view: SwarmView, spec: ServiceSpec) -> list[Mount]:
    mounted = with_ending_tasks(mounted_spec(view, spec))
    return writable_mounts(mounted, exclusive_shared_volumes(mounted))


def _volume_at_risk(view: SwarmView, spec: ServiceSpec) -> str:
    """Return a shared volume that is meant for one writer and isn't protected from a second, or nothing."""
    volumes = exclusive_shared_volumes(mounted_spec(view, spec))
    if not volumes or FAILOVER.of(spec.labels) or STATEFUL.is_set(spec.labels):
        return ""
    return volumes[0] if len(possible_nodes(view, spec)) > 1 else ""
