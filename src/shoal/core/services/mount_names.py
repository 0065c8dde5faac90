"""The words by which a label may refer to a mount. Pure."""

from __future__ import annotations

import posixpath

from shoal.core.services.kept_mounts import is_unnamed
from shoal.language.host_paths import mount_point
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.spec import Mount
from shoal.model.specs import ServiceSpec


def names_of_mount(spec: ServiceSpec, mount: Mount) -> list[str]:
    """Return its mount point, its source, its name in the Compose file, and `all`."""
    names = (mount_point(mount.target), mount.source, _name_in_file(spec, mount), "all")
    return [posixpath.normpath(name) for name in names if name]


def short_name_of(spec: ServiceSpec, mount: Mount) -> str:
    """Return the name of a stack's volume as its Compose file has it, and the mount point of anything else."""
    in_file = _name_in_file(spec, mount)
    is_named_in_file = in_file != mount.source and "{{" not in in_file and not is_unnamed(mount)
    return in_file if is_named_in_file else mount_point(mount.target)


def _name_in_file(spec: ServiceSpec, mount: Mount) -> str:
    return mount.source.removeprefix(f"{spec.labels.get(NAMESPACE_LABEL)}_")
