"""Finds the host name under which a server has filed its data, as RabbitMQ does in `mnesia/rabbit@HOST`.

Under any other name it would start without its queues and users: after a rename of its service, or an import.
"""

from __future__ import annotations

import contextlib
import re
from pathlib import Path, PurePosixPath

from shoal.agent.volumes.users import saved_volume
from shoal.core.databases.servers import server_of_image
from shoal.core.services.data_sources import may_hold_data
from shoal.core.services.defaults import container_of
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError
from shoal.lib.threads import in_own_thread
from shoal.model.containers.container import ContainerConfig
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec

_HOST_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9.-]{0,62}")


async def host_name_of_data(engine: Engine, task: Task, spec: ServiceSpec, config: ContainerConfig) -> str:
    """Return the name that a container needs for its data; nothing if it has that, or there is no such data."""
    server = server_of_image(config.image)
    if server is None or not server.host_directory or any(each.startswith(server.host_variable) for each in config.env):
        return ""
    if not task.follows_compose or container_of(spec).hostname:
        return ""
    directory, times_ns = PurePosixPath(server.host_directory), dict[str, int]()
    for mount in filter(may_hold_data, config.mounts):
        if directory.parent.is_relative_to(mount.target):
            with contextlib.suppress(ShoalError, OSError):
                root = Path(saved_volume(engine, mount.source).mountpoint)
                times_ns |= await in_own_thread(_host_names_in, root / directory.relative_to(mount.target))
    return "" if config.hostname in times_ns else max(times_ns, key=times_ns.__getitem__, default="")


def _host_names_in(pattern: Path) -> dict[str, int]:
    """Return each with the time of its last change. RabbitMQ's other entries have a suffix after the name."""
    entries = {entry.name: entry for entry in pattern.parent.glob(pattern.name)}
    own = (name for name in entries if any(other.startswith(f"{name}-") for other in entries))
    times_ns = {name.partition("@")[2]: entries[name].lstat().st_mtime_ns for name in own}
    return {name: at_ns for name, at_ns in times_ns.items() if _HOST_NAME.fullmatch(name)}
