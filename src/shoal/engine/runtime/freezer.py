"""Pauses containers through the freezer of their cgroup (version 1 or 2). Blocking."""

from __future__ import annotations

import time
from pathlib import Path

from shoal.engine.runtime.host import Host
from shoal.errors import ShoalError
from shoal.lib.rootless import SUDO_REMEDY, is_rootless

FREEZE_SECONDS = 10.0
_POLL_SECONDS = 0.005


def _file(host: Host, cgroup: str) -> Path:
    if is_rootless():
        raise ShoalError(f"a lab without root can't pause containers, as commits and backups do too: {SUDO_REMEDY}")
    if host.cgroup_v2:
        return Path(f"{host.cgroup_mounts[0]}{cgroup}/cgroup.freeze")
    mount = next((mount for mount in host.cgroup_mounts if mount.endswith("/freezer")), "")
    if not mount:
        raise ShoalError("cannot pause: no freezer cgroup is mounted on this node")
    return Path(f"{mount}{cgroup}/freezer.state")


def thaw_command(host: Host, cgroup: str) -> tuple[Path, str]:
    """Return a file, and the text that thaws a container when it is written there."""
    return _file(host, cgroup), "0" if host.cgroup_v2 else "THAWED"


def freeze(host: Host, cgroup: str, frozen: bool) -> None:
    """Freeze or thaw, and wait until it has taken effect. Raises ShoalError if the kernel refuses or takes too long."""
    file = _file(host, cgroup)
    words = ("1", "0") if host.cgroup_v2 else ("FROZEN", "THAWED")
    deadline = time.monotonic() + FREEZE_SECONDS
    try:
        file.write_text(words[0] if frozen else words[1])
        while is_frozen(host, cgroup) != frozen:
            if time.monotonic() > deadline:
                file.write_text(words[1])
                raise ShoalError(f"cannot pause: a process could not be frozen within {FREEZE_SECONDS:g} seconds")
            time.sleep(_POLL_SECONDS)
            if not host.cgroup_v2:
                # version 1 gives up if a process is being forked at that moment, so ask again
                file.write_text(words[0] if frozen else words[1])
    except OSError as error:
        raise ShoalError(f"cannot {'pause' if frozen else 'unpause'}: {error}") from None


def is_frozen(host: Host, cgroup: str) -> bool:
    """Whether all processes of a container are frozen."""
    try:
        file = _file(host, cgroup)
        if host.cgroup_v2:
            return "frozen 1" in file.with_name("cgroup.events").read_text()
        return file.read_text().strip() == "FROZEN"
    except (OSError, ShoalError):
        return False
