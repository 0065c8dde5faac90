"""Tells people about services that would get a second writer on shared storage if their node were cut off.

A database keeps writing when its node loses only the managers. They call that node down, and start a second
server on the same files. Waiting for the node prevents that. So does a lease, except on a file server.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.data.volumes.shared.default_protection import possible_nodes
from shoal.core.data.volumes.shared.file_servers import on_file_servers
from shoal.core.services.data_sources import exclusive_mounts, has_one_slot, keeps_data
from shoal.core.services.scheduled_runs import with_ending_tasks
from shoal.core.services.shared_storage import (
    exclusive_shared_volumes,
    have_common_files,
    shared_volumes,
    storage_of,
    writable_mounts,
)
from shoal.core.services.stack import stack_label
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import (
    DEFAULT_WAIT_LABEL,
    FAILOVER,
    SHARED_DATA,
    STATEFUL,
    has_shared_folders,
    waits_for_host,
)
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle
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
    leasable = "" if keeps_data(spec) or on_file_servers(view, service.spec) else stops_first + spec.name
    yield causes.SECOND_WRITER.about(
        service, service.meta.created_at_ns, volume=volume, leasable=leasable, stack=stack_label(spec)
    )


def late_write_findings(view: SwarmView, service: Service) -> Iterator[Finding]:
    """Yield a risk if a service relies on a lease where that isn't enough, unless its owner has accepted that."""
    spec = service.spec
    if not FAILOVER.of(spec.labels) or STATEFUL.of(spec.labels) is False:
        return
    exclusive = exclusive_shared_volumes(mounted_spec(view, spec))
    sources = on_file_servers(view, spec, exclusive)
    if has_shared_folders(spec.labels):
        # Shoal can't see what is behind such a folder, but no plugin takes it away from a lost host
        sources += [source for source, mount in exclusive_mounts(spec, service.id, 1).items() if mount.type != "volume"]
    if sources and len(possible_nodes(view, spec)) > 1:
        yield causes.LATE_WRITES.about(
            service,
            service.meta.created_at_ns,
            data=source_text(sources[0]),
            # the label that accepts the risk would also let it start without the data on its node
            acceptable="" if keeps_data(mounted_spec(view, spec)) else spec.name,
            lease=FAILOVER.text(spec.labels),
            stack=stack_label(spec),
        )


def ended_wait_findings(view: SwarmView, service: Service) -> Iterator[Finding]:
    """The label that ends one wait for a dead host would end all later ones in silence."""
    labels = service.spec.labels
    if DEFAULT_WAIT_LABEL in labels and not _is_protected(service.spec):
        for volume in exclusive_shared_volumes(mounted_spec(view, service.spec))[:1]:
            yield causes.ENDED_WAIT.about(service, service.meta.updated_at_ns, volume=volume)


def ended_lease(view: SwarmView, service: Service, changed: Service) -> list[str]:
    """Return a warning if a change takes away the lease that kept a second writer from a volume."""
    if not FAILOVER.of(service.spec.labels):
        return []
    volume = _volume_at_risk(view, changed.spec)
    if not volume:
        return []
    lease = "" if on_file_servers(view, changed.spec) else f"{FAILOVER}, or "
    warning = (
        f"service {changed.spec.name} loses its lease, which keeps a second task from writing to volume {volume} when "
        f"its node is cut off; set the label {lease}{STATEFUL}=true to wait for that node"
    )
    return [warning]


def further_writers(view: SwarmView, service: Service, changed: Service) -> list[str]:
    """Return a warning if a volume whose only writer is protected gets several writers."""
    if not _is_protected(service.spec):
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


def writers_of_other_stacks(view: SwarmView, specs: Sequence[ServiceSpec]) -> Iterator[Effect]:
    """Yield an obstacle for each server that would begin to write to the files of another stack's protected one."""
    protected = [other.spec for other in view.services() if _is_protected(other.spec)]
    if not protected:
        return
    for spec in specs:
        if SHARED_DATA.of(spec.labels):
            continue
        gained = _gained_mounts(view, spec)
        for other in protected:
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
                yield obstacle(name=spec.name, text=text, topic="mount", detail=common[0])


def _is_protected(spec: ServiceSpec) -> bool:
    return bool(FAILOVER.of(spec.labels)) or waits_for_host(spec.labels)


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
