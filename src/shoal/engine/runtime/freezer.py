"""Pauses containers through the freezer of their cgroup (version 1 or 2). Blocking."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from shoal.engine.runtime.host import Host
from shoal.errors import Conflict, ShoalError
from shoal.lib.rootless import SUDO_REMEDY, is_rootless

FREEZE_SECONDS = 10.0
# The others stand still meanwhile, so a process that waits for a file server must not hold them up for long.
FREEZE_TOGETHER_SECONDS = 2.0
_POLL_SECONDS = 0.001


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
    deadline = time.monotonic() + FREEZE_SECONDS
    try:
        while not _has_become(host, cgroup, frozen):
            if time.monotonic() > deadline:
                _request(host, cgroup, False)
                raise ShoalError(f"cannot pause: a process could not be frozen within {FREEZE_SECONDS:g} seconds")
            time.sleep(_POLL_SECONDS)
    except OSError as error:
        raise ShoalError(f"cannot {'pause' if frozen else 'unpause'}: {error}") from None


@contextlib.contextmanager
def frozen_together(host: Host, cgroups: Sequence[str]) -> Iterator[None]:
    """Keep containers frozen during the block. Raises ShoalError and OSError, also if one has been thawed meanwhile."""

    def is_still(cgroup: str) -> bool:
        try:
            return _has_become(host, cgroup, True)
        except OSError:
            if _file(host, cgroup).exists():
                raise
            # the container has ended
            return True

    deadline = time.monotonic() + FREEZE_TOGETHER_SECONDS
    try:
        running = list(cgroups)
        while running := [cgroup for cgroup in running if not is_still(cgroup)]:
            if time.monotonic() > deadline:
                raise Conflict(f"a process could not be paused within {FREEZE_TOGETHER_SECONDS:g} s")
            time.sleep(_POLL_SECONDS)
        yield
        if any(not is_frozen(host, cgroup) and _file(host, cgroup).exists() for cgroup in cgroups):
            raise Conflict("it took so long that the paused containers were let go on")
    finally:
        for cgroup in cgroups:
            with contextlib.suppress(OSError):
                _request(host, cgroup, False)


def _has_become(host: Host, cgroup: str, frozen: bool) -> bool:
    """Ask each time, since version 1 gives up if a process is being forked at that moment."""
    _request(host, cgroup, frozen)
    return is_frozen(host, cgroup) == frozen


def _request(host: Host, cgroup: str, frozen: bool) -> None:
    freezing, thawing = ("1", "0") if host.cgroup_v2 else ("FROZEN", "THAWED")
    _file(host, cgroup).write_text(freezing if frozen else thawing)


def is_frozen(host: Host, cgroup: str) -> bool:
    """Whether all processes of a container are frozen."""
    try:
        file = _file(host, cgroup)
        if host.cgroup_v2:
            return "frozen 1" in file.with_name("cgroup.events").read_text()
        return file.read_text().strip() == "FROZEN"
    except (OSError, ShoalError):
        return False
