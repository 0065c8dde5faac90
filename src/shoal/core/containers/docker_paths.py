"""The paths at which containers expect to find the engine that runs them, and what these stand for on a Shoal node.

Stack files for Traefik, Portainer or a log collector mount Docker's socket and directories by name.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping

from shoal.model.status.diagnosis import NOTE, CheckResult

SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
DATA_ROOT = "/var/lib/docker"
# Only these, and nothing below them: people also keep their own files there, or copy volumes from there.
DIRECTORIES = (DATA_ROOT, f"{DATA_ROOT}/containers", f"{DATA_ROOT}/volumes")


def own_counterpart(path: str, api_sockets: tuple[str, ...], data_root: str) -> str:
    """Return what this daemon has in the place of one of Docker's paths; empty for other paths, or if it has none."""
    path = posixpath.normpath(path)
    if path in SOCKETS:
        return api_sockets[0] if api_sockets else ""
    return data_root + path.removeprefix(DATA_ROOT) if path in DIRECTORIES else ""


def examine_foreign_mounts(paths_by_container: Mapping[str, tuple[str, ...]]) -> tuple[CheckResult, ...]:
    """Report containers that probably wanted to see this daemon, and see another engine."""
    return tuple(
        CheckResult(
            check="Docker's paths",
            level=NOTE,
            text=f"container {name} mounts {' and '.join(paths)} of another engine, and doesn't see Shoal there",
            remedy='set "redirect-docker-paths" in daemon.json to true, reload shoald and restart the container; '
            "set it to false if this is intended",
        )
        for name, paths in sorted(paths_by_container.items())
        if paths
    )
