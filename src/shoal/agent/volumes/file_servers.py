"""Finds the volumes for which a plugin has mounted a file server. Only the running container's mounts show that."""

from __future__ import annotations

import os
from pathlib import Path

from shoal.lib.mounts import filesystem_of
from shoal.model.containers.container import Container

_FILE_SERVERS = frozenset({"nfs", "nfs4", "cifs", "smb3"})


def served_plugin_volumes(container: Container) -> tuple[str, ...]:
    config = container.config
    mounts = [mount for mount in config.mounts if mount.source in config.volume_plugins]
    if not mounts:
        return ()
    try:
        mountinfo = _mountinfo_of(container.state.pid)
    except OSError:
        return ()  # it has ended already
    return tuple(mount.source for mount in mounts if filesystem_of(Path(mount.target), mountinfo) in _FILE_SERVERS)


def _mountinfo_of(pid: int) -> str:
    return os.fsdecode(Path(f"/proc/{pid}/mountinfo").read_bytes())
