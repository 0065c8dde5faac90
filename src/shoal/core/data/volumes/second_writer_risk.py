"""Tells people about services that would get a second writer on shared storage if their node were cut off."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.volumes.default_leases import possible_nodes
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.sharing import stack_label
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.shared_storage import exclusive_shared_volumes, mounted_spec
from shoal.core.settings.service import FAILOVER, STATEFUL
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.status.finding import Finding


def second_writer_findings(view: SwarmView, homes: Homes, service: Service) -> Iterator[Finding]:
    spec = mounted_spec(view, service)
    volume = _volume_at_risk(view, spec)
    if not volume or homes.waits(replace(service, spec=spec)):
        return
    # a lease would declare the service's folders to be on shared storage too
    leasable = "" if keeps_data(spec) else spec.name
    yield causes.SECOND_WRITER.about(
        service, service.meta.created_at_ns, volume=volume, leasable=leasable, stack=stack_label(spec)
    )


def ended_lease(view: SwarmView, service: Service, changed: Service) -> list[str]:
    """Return a warning if a change takes away the lease that kept a second writer from a volume."""
    volume = _volume_at_risk(view, mounted_spec(view, changed)) if FAILOVER.of(service.spec.labels) else ""
    if not volume:
        return []
    warning = (
        f"service {changed.spec.name} loses its lease, which keeps a second task from writing to volume {volume} when "
        f"its node is cut off; set the label {FAILOVER}, or {STATEFUL}=true to wait for that node"
    )
    return [warning]


def _volume_at_risk(view: SwarmView, spec: ServiceSpec) -> str:
    volumes = exclusive_shared_volumes(spec)
    if not volumes or FAILOVER.of(spec.labels) or STATEFUL.is_set(spec.labels):
        return ""
    return volumes[0] if len(possible_nodes(view, spec)) > 1 else ""
