"""The words by which a label may refer to a mount. Pure."""

from __future__ import annotations

import posixpath

from shoal.language.host_paths import mount_point
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.spec import Mount
from shoal.model.specs import ServiceSpec


def names_of_mount(spec: ServiceSpec, mount: Mount) -> list[str]:
    """Return its mount point, its source, its name in the Compose file, and `all`."""
    in_file = mount.source.removeprefix(f"{spec.labels.get(NAMESPACE_LABEL)}_")
    return [posixpath.normpath(name) for name in (mount_point(mount.target), mount.source, in_file, "all") if name]
