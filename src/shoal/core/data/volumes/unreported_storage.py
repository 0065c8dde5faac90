"""Remembers that an external volume is on shared storage while no node reports it.

A node reports only the volumes that were created or used on it. So nobody reports a disk that was made in a provider's
console, or a volume whose only node has been removed. A task would get an empty local volume in its place.

A record counts while a service mounts the volume, and until somebody creates a local volume of that name.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.services.data_sources import all_mounts, driver_of
from shoal.core.services.shared_storage import merely_named_volumes
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action
from shoal.model.containers.spec import VolumeOptions
from shoal.model.containers.volume import Volume
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.records import UNREPORTED_VOLUMES, UnreportedVolume


def remembered_driver(view: SwarmView, name: str) -> str:
    """Return the driver of a volume whose record counts; empty for any other volume."""
    record = UNREPORTED_VOLUMES.get(view, name)
    if record is None or not _is_mounted(view, name):
        return ""
    is_replaced = not set(_local_node_ids(view, name)).issubset(record.local_node_ids)
    return "" if is_replaced else record.driver


def unknown_volumes(view: SwarmView, spec: ServiceSpec) -> list[str]:
    """Return the merely named volumes of a spec that are new, unless a plugin has them."""
    unknown = []
    for name in sorted(set(merely_named_volumes(spec))):
        is_reported = any(name in (node.description.shared_volumes or ()) for node in view.nodes())
        if not (is_reported or _local_node_ids(view, name) or remembered_driver(view, name)):
            unknown.append(name)
    return unknown


def possibly_of_plugins(view: SwarmView, spec: ServiceSpec, unknown: Collection[str]) -> list[str]:
    """Return the unknown volumes that a service gains, unless it names their driver or its stack makes them."""
    stored = view.service_named(spec.name)
    earlier = merely_named_volumes(stored.spec) if stored is not None else []
    gained = (mount for mount in all_mounts(spec) if mount.source in unknown and mount.source not in earlier)
    return [
        mount.source
        for mount in gained
        if not driver_of(mount).name and NAMESPACE_LABEL not in (mount.volume_options or VolumeOptions()).labels
    ]


def has_volume_plugin(node: Node) -> bool:
    return any(plugin.type == "Volume" and plugin.name != LOCAL_DRIVER for plugin in node.description.plugins)


def plan_found_volumes(view: SwarmView, names: Iterable[str], found: Iterable[Volume]) -> list[Action]:
    """Record which of these unknown volumes the plugins have. The others must not inherit an earlier record."""
    drivers = {volume.name: volume.driver for volume in found if volume.driver != LOCAL_DRIVER}
    outdated = [name for name in names if name not in drivers and UNREPORTED_VOLUMES.get(view, name) is not None]
    return [*_remember(view, drivers), *(UNREPORTED_VOLUMES.remove(view, name) for name in outdated)]


def plan_volumes_of_removed_node(view: SwarmView, node: Node) -> list[Action]:
    reported = node.description.shared_volumes or {}
    return _remember(view, {name: driver for name, driver in reported.items() if _is_mounted(view, name)})


def _remember(view: SwarmView, drivers: Mapping[str, str]) -> list[Action]:
    records = {
        name: UnreportedVolume(driver=driver, local_node_ids=_local_node_ids(view, name))
        for name, driver in drivers.items()
    }
    return [UNREPORTED_VOLUMES.put(view, name, record) for name, record in records.items()]


def _is_mounted(view: SwarmView, name: str) -> bool:
    return any(name in merely_named_volumes(service.spec) for service in view.services())


def _local_node_ids(view: SwarmView, name: str) -> tuple[str, ...]:
    return tuple(node.id for node in view.nodes() if name in (node.volumes or ()))
