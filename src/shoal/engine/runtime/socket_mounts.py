"""Gives running containers the daemon's current socket in the place of that of an earlier daemon.

A bind mount refers to a file, not to its name, and every start of the daemon creates a new socket. Containers outlive
the daemon, so a proxy that follows the swarm would otherwise never hear from it again.

Blocking; called in a thread.
"""

from __future__ import annotations

import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import structlog

from shoal.engine.files import syscalls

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
                target, is_read_only = Path(mount["destination"]), not {"ro", "rro"}.isdisjoint(mount["options"])
                # a thread of its own, because it changes its mount namespace
                with ThreadPoolExecutor(1) as thread:
                    thread.submit(syscalls.replace_socket_mount, pid, source, target, is_read_only).result()
    except (OSError, ValueError) as error:
        _log.warning(
            "cannot give a container the daemon's new socket: restart it", container_id=bundle.name, reason=str(error)
        )
