"""Cgroups: those of processes that must outlive the daemon that started them, and the processes in any cgroup.

Uses only the standard library.
"""

from __future__ import annotations

import contextlib
import os

_MOUNTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified")


def _is_cgroup(mount: str) -> bool:
    # with cgroup version 1, /sys/fs/cgroup is a tmpfs with the hierarchies: creating a cgroup there makes a plain
    # directory
    return any(os.path.exists(f"{mount}/{name}") for name in ("cgroup.controllers", "tasks"))  # noqa: PTH110


def _move_to(cgroup: str) -> None:
    descriptor = os.open(f"{cgroup}/cgroup.procs", os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(descriptor, b"%d" % os.getpid())
    finally:
        os.close(descriptor)


def move_to_own(name: str) -> None:
    """Move this process to its own cgroup: a service manager would otherwise kill it together with the daemon."""
    for mount in _MOUNTS:
        if not _is_cgroup(mount):
            continue
        with contextlib.suppress(OSError):
            os.makedirs(f"{mount}/{name}", exist_ok=True)  # noqa: PTH103
            _move_to(f"{mount}/{name}")


def _remove(mount: str, name: str) -> None:
    """Remove a cgroup, and its parents if they are empty. Raises OSError."""
    while name:
        os.rmdir(f"{mount}/{name}")  # noqa: PTH106
        name = name.rpartition("/")[0]


def remove_own(name: str) -> None:
    """Move this process out of its own cgroup, and remove that."""
    for mount in _MOUNTS:
        if not _is_cgroup(mount):
            continue
        with contextlib.suppress(OSError):
            _move_to(mount)
            _remove(mount, name)


def remove(name: str) -> None:
    """Remove the cgroup of a process that was killed."""
    for mount in _MOUNTS:
        with contextlib.suppress(OSError):
            _remove(mount, name)


def pids_below(directory: str | os.PathLike[str]) -> set[int]:
    """Return the processes in a cgroup and those below it, which may disappear at any time."""
    found: set[int] = set()
    # not os.walk, which recurses before Python 3.12: a container may nest its own cgroups at will
    left = [os.fspath(directory)]
    while left:
        path = left.pop()
        with contextlib.suppress(OSError), os.scandir(path) as entries:
            left += [entry.path for entry in entries if entry.is_dir(follow_symlinks=False)]
        with contextlib.suppress(OSError), open(f"{path}/cgroup.procs") as listing:  # noqa: PTH123
            found.update(map(int, listing.read().split()))
    return found
