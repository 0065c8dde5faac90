"""Volumes that every node can reach: those of plugins, and those on a file server.

A task with such a volume can start on any node. That is also the danger: a node that seems to be down may only be cut
off, and a second database server on the same files ruins them.

A spec that only names a volume, as for `external: true`, doesn't say where that is. Nodes report that, and
`as_mounted` adds it to the spec.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import PurePosixPath

from shoal.core.containers.volume import ANONYMOUS, LOCAL_DRIVER
from shoal.core.services.data_sources import (
    MAX_VOLUMES_REPORTED,
    all_mounts,
    driver_of,
    has_one_slot,
    is_in_memory,
    is_of_node,
    is_volume_name,
    runs_once,
    writable_sources,
)
from shoal.core.services.defaults import is_replicated
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import AUTOSCALE
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.volume import Volume
from shoal.model.specs import ServiceSpec

# the only range of replicas that never has two
_AT_MOST_ONE_REPLICA = "0-1"
# stands for any shared storage in a spec that is only looked at
_SOME_SERVER = VolumeOptions(driver_config=Driver(options={"type": "nfs"}))


def is_shared_volume(mount: Mount) -> bool:
    return mount.type == "volume" and bool(mount.source) and not is_of_node(mount) and not is_in_memory(mount)


def shared_volumes(spec: ServiceSpec, slot: int = 1) -> list[str]:
    """Return the volumes on shared storage that a slot writes to. One that is named after its node isn't shared."""
    names = []
    for source, mount in writable_sources(spec, "", slot):
        if is_shared_volume(mount) and source.is_volume:
            names.append(source.name)
    return names


def exclusive_shared_volumes(spec: ServiceSpec) -> list[str]:
    """Return the shared volumes of a server's first slot to which none of its other replicas writes."""
    names = shared_volumes(spec)
    if not names or not is_replicated(spec) or runs_once(spec) or has_scheduled_runs(spec):
        return []
    if has_one_slot(spec) and not may_grow(spec):
        return names
    of_second_slot = shared_volumes(spec, slot=2)
    return [name for name in names if name not in of_second_slot]


def may_grow(spec: ServiceSpec) -> bool:
    """Whether load can give a service a second replica."""
    return AUTOSCALE.is_set(spec.labels) and AUTOSCALE.text(spec.labels) != _AT_MOST_ONE_REPLICA


def writable_mounts(spec: ServiceSpec, names: Collection[str], slot: int = 1) -> list[Mount]:
    """Return the mounts through which a slot writes to these volumes, each with the volume's full name."""
    sources = writable_sources(spec, "", slot)
    return [replace(mount, source=source.name) for source, mount in sources if source.name in names]


def is_of_plugin(mount: Mount) -> bool:
    return mount.type == "volume" and bool(mount.source) and driver_of(mount).name not in ("", LOCAL_DRIVER)


def storage_of(mount: Mount) -> tuple[str, ...]:
    """Return what identifies a shared volume's files: a file server's export may have any name in any stack."""
    subpath = (mount.volume_options or VolumeOptions()).subpath
    return (export_of(mount) or mount.source, *PurePosixPath(subpath).parts)


def export_of(mount: Mount) -> str:
    """Return the address and path of a volume on a file server, or nothing for any other mount."""
    options = driver_of(mount).options
    if not is_shared_volume(mount) or is_of_plugin(mount) or "device" not in options:
        return ""
    addresses = [word for word in options.get("o", "").split(",") if word.startswith("addr=")]
    return " ".join([*addresses, options["device"].rstrip("/")])


def have_common_files(one: Mount, other: Mount) -> bool:
    """Whether two shared volumes are the same storage, and neither mounts a subpath outside the other's."""
    return all(part == other_part for part, other_part in zip(storage_of(one), storage_of(other), strict=False))


def reported_shared_volumes(volumes: Iterable[Volume]) -> dict[str, str] | None:
    """Return the drivers of a node's volumes on shared storage, by their names; None if there are too many."""
    found = {}
    for volume in volumes:
        options = VolumeOptions(driver_config=Driver(name=volume.driver, options=dict(volume.options)))
        is_shared = is_shared_volume(Mount(type="volume", source=volume.name, volume_options=options))
        if is_shared and ANONYMOUS not in volume.labels:
            found[volume.name] = volume.driver
    return found if len(found) <= MAX_VOLUMES_REPORTED else None


def merely_named_volumes(spec: ServiceSpec) -> list[str]:
    """Return the volumes for which a spec has neither a plugin nor options, so that they may be anywhere."""
    return [mount.source for mount in all_mounts(spec) if _is_merely_named(mount)]


def _is_merely_named(mount: Mount) -> bool:
    driver = driver_of(mount)
    is_named = mount.type == "volume" and bool(mount.source) and is_volume_name(mount.source)
    return is_named and driver.name in ("", LOCAL_DRIVER) and not driver.options


def as_mounted(spec: ServiceSpec, shared_names: Collection[str]) -> ServiceSpec:
    """Return a spec which says that these merely named volumes are on shared storage. It must not be stored."""
    container = spec.task_template.container_spec
    if container is None or not shared_names:
        return spec
    mounts = []
    for mount in container.mounts:
        is_shared = mount.source in shared_names and _is_merely_named(mount)
        mounts.append(replace(mount, volume_options=_SOME_SERVER) if is_shared else mount)
    container = replace(container, mounts=tuple(mounts))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
