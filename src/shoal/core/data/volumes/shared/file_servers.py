"""Tells the volumes on a file server from those of plugins.

A host's kernel keeps what a task has written until the file server takes it. That outlasts the task, so a host that was
cut off overwrites newer data when its network returns. No lease prevents that, and shutting the mount down can come too
late on a host that was paused (docs/reference/measurements.md).
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec
from shoal.core.services.shared_storage import is_of_plugin, shared_volumes, writable_mounts
from shoal.core.view import SwarmView
from shoal.model.specs import ServiceSpec


def on_file_servers(view: SwarmView, spec: ServiceSpec, names: Collection[str] | None = None) -> list[str]:
    """Return the shared volumes that a spec writes to and that the hosts mount themselves, or those among `names`."""
    drivers, mounted = drivers_of_shared(view, spec), mounted_spec(view, spec)
    written = [name for name in shared_volumes(mounted) if names is None or name in names]
    return [
        mount.source
        for mount in writable_mounts(mounted, written)
        if not is_of_plugin(mount) and drivers.get(mount.source, LOCAL_DRIVER) == LOCAL_DRIVER
    ]
