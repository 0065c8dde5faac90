"""Which services of a stack must run on the same node, because they use the same folders or volumes.

Sharing is transitive. If `app` shares a volume with `worker`, and `worker` mounts a folder inside one that `backup`
mounts, all three are one group. Everything here is read from the specs alone.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence

from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.ties import tied_together
from shoal.core.services.constraint import placement_of
from shoal.core.services.data_sources import all_mounts, has_slots, is_listed_in, is_of_node
from shoal.core.services.defaults import replicas_of
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.settings.service import OWN_FOLDERS, QUORUM, STATEFUL
from shoal.language.host_paths import is_data_folder, is_within
from shoal.model.containers.spec import Mount
from shoal.model.specs import ServiceSpec


def mounts_of(spec: ServiceSpec, kind: str) -> list[Mount]:
    """Return a service's mounts of one type."""
    return [mount for mount in all_mounts(spec) if mount.type == kind]


def bound_paths(spec: ServiceSpec) -> list[str]:
    """Return the sources of a service's bind mounts, except those with placeholders."""
    return list(dict.fromkeys(mount.source for mount in mounts_of(spec, "bind") if "{{" not in mount.source))


def created_paths(spec: ServiceSpec) -> list[str]:
    """Return the sources of the bind mounts that a node creates if they are missing."""
    mounts = mounts_of(spec, "bind")
    return [mount.source for mount in mounts if mount.bind_options is not None and mount.bind_options.create_mountpoint]


def entrusted_paths(spec: ServiceSpec) -> list[str]:
    """Return the folders that a service writes to, and of which a person has said that the host doesn't use them."""
    written = (mount for mount in mounts_of(spec, "bind") if not mount.read_only and is_data_folder(mount.source))
    return [mount.source for mount in written if is_listed_in(OWN_FOLDERS, spec, mount)]


def own_paths(spec: ServiceSpec) -> list[str]:
    """Return the folders that Shoal may move unasked. Any other may have users on the host, whom nobody would stop."""
    return [*created_paths(spec), *entrusted_paths(spec)]


def local_volumes(spec: ServiceSpec) -> dict[str, bool]:
    """Return the volumes that are on a node's own disk and the same for all slots, with whether they are written."""
    mounts = (mount for mount in mounts_of(spec, "volume") if is_of_node(mount) and "{{" not in mount.source)
    mounts = (mount for mount in mounts if not is_unnamed(mount))
    # a writable mount is sorted last, and so overrules a read-only one of the same volume
    return {mount.source: not mount.read_only for mount in sorted(mounts, key=lambda mount: not mount.read_only)}


def is_spread(spec: ServiceSpec) -> bool:
    """Whether a service's tasks are meant for several nodes, each with folders of its own."""
    if not has_slots(spec) or any("{{" in mount.source for mount in mounts_of(spec, "bind")):
        return True
    return bool(spreading_setting(spec))


def spreading_setting(spec: ServiceSpec) -> str:
    """Return the setting that keeps a service's replicas from running on one node, or nothing."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    if replicas_of(spec) > 1 and any(port.publish_mode == "host" and port.published_port for port in ports):
        return "its port in host mode"
    return "its limit of replicas per node" if 0 < placement_of(spec).max_replicas < replicas_of(spec) else ""


def asks_for_copies(spec: ServiceSpec) -> bool:
    """Whether each node of a service has its own copy of a volume. `one_copy.py` says who may spread its replicas."""
    return is_spread(spec) or accepts_copies(spec)


def accepts_copies(spec: ServiceSpec) -> bool:
    return STATEFUL.of(spec.labels) is False or QUORUM.of(spec.labels)


def memory_volumes(spec: ServiceSpec) -> set[str]:
    """Return the named tmpfs volumes, through which services share sockets."""
    volumes = requested_volumes(spec).items()
    return {name for name, volume in volumes if volume.options.get("type") == "tmpfs" and "{{" not in name}


def sharing_groups(
    specs: Sequence[ServiceSpec], is_local: Callable[[str], bool], volumes_of: Callable[[ServiceSpec], Iterable[str]]
) -> list[list[ServiceSpec]]:
    """Group services by the data that they share. `is_local`: whether a path is not the same on all nodes."""
    paths = {path for spec in specs for path in bound_paths(spec)} - {"/"}
    local = {posixpath.normpath(path) for path in paths if is_local(path)}
    return tied_together(specs, lambda spec: (*volumes_of(spec), *_seen_paths(spec, local)))


def _seen_paths(spec: ServiceSpec, local_paths: set[str]) -> Iterator[str]:
    """Yield the local paths that a service mounts, themselves or as a part of a folder above them."""
    for mount in filter(is_of_node, mounts_of(spec, "bind")):
        if mount.source != "/":
            for path in local_paths:
                if is_within(path, mount.source):
                    yield path


def needs_chosen_home(group: Sequence[ServiceSpec]) -> bool:
    """Whether the node of services that share volumes must be chosen before the first of them is created.

    The scheduler can't consider a service that is yet to come, with its further volumes or constraints.
    """
    written, read = set(), set()
    for spec in group:
        for name, is_written in local_volumes(spec).items():
            if is_written:
                written.add(name)
            else:
                read.add(name)
    if written & read:
        return True
    users = [spec for spec in group if not written.isdisjoint(local_volumes(spec))]
    if any(map(asks_for_copies, users)):
        return False
    # writers that are alike, and all mount one volume, simply follow the first of them
    constraints = {frozenset(placement_of(spec).constraints) for spec in users}
    common_volumes = written.intersection(*map(local_volumes, users))
    return len(users) > 1 and (len(constraints) > 1 or not common_volumes)
