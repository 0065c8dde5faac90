"""Tells the volumes on a file server from the disks of plugins.

A host's kernel keeps what a task has written until the file server takes it. That outlasts the task, so a host that was
cut off overwrites newer data when its network returns. No lease prevents that, and shutting the mount down can come too
late on a host that was paused (docs/reference/measurements.md).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec
from shoal.core.services.shared_storage import is_of_plugin, shared_volumes, writable_mounts
from shoal.core.view import SwarmView
from shoal.model.containers.spec import Mount
from shoal.model.specs import ServiceSpec


def on_file_servers(view: SwarmView, spec: ServiceSpec, names: Collection[str] | None = None) -> list[str]:
    """Return the shared volumes that a spec writes to and that are on a file server, or those among `names`."""
    drivers, mounted = drivers_of_shared(view, spec), mounted_spec(view, spec)
    written = [name for name in shared_volumes(mounted) if names is None or name in names]
    return [
        mount.source
        for mount in writable_mounts(mounted, written)
        if _is_mounted_by_host(mount, drivers) or _was_seen_on_file_server(view, mount.source)
    ]


def _is_mounted_by_host(mount: Mount, drivers: Mapping[str, str]) -> bool:
    return not is_of_plugin(mount) and drivers.get(mount.source, LOCAL_DRIVER) == LOCAL_DRIVER


def _was_seen_on_file_server(view: SwarmView, name: str) -> bool:
    """Only a task can tell what a plugin mounts. That of a removed service counts too: its host may be cut off."""
    tasks = (task for node in view.nodes() for task in view.tasks_of_node(node.id))
    return any(name in task.status.served_plugin_volumes for task in tasks)
