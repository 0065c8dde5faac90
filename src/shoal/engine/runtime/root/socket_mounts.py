"""Gives running containers the daemon's current socket in the place of that of an earlier daemon.

A bind mount refers to a file, not to its name, and every start of the daemon creates a new socket. Containers outlive
the daemon, so a proxy that follows the swarm would otherwise never hear from it again.

Blocking; called in a thread.
"""

from __future__ import annotations

import json
import os
from pathlib import Path

import structlog

from shoal.lib.disk import syscalls

_log = structlog.get_logger(__name__)


def renew_socket_mounts(bundle: Path, pid: int, api_sockets: tuple[str, ...]) -> None:
    """Mount the API's sockets again wherever a container has one. Failures are logged.

    Args:
        bundle: its `config.json` says what was mounted when the container started.
        pid: a process of the container.
        api_sockets: paths at which this daemon listens.
    """
    own = {os.path.realpath(path) for path in api_sockets}
    try:
        for mount in json.loads((bundle / "config.json").read_text())["mounts"]:
            if mount["type"] == "bind" and (source := os.path.realpath(mount["source"])) in own:
                is_read_only = not {"ro", "rro"}.isdisjoint(mount["options"])
                syscalls.replace_socket_mount(pid, source, Path(mount["destination"]), is_read_only)
    except (OSError, ValueError) as error:
        _log.warning(
            "cannot give a container the daemon's new socket: restart it", container_id=bundle.name, reason=str(error)
        )
