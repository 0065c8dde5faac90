"""Containers in a lab without root, which has no cgroups and only some user ids."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from shoal.errors import InvalidArgument
from shoal.lib.rootless import IDS_REMEDY, SUDO_REMEDY

_PING_GROUPS = "net.ipv4.ping_group_range"
_TERMINAL_GROUP = 5


def without_root(spec: dict[str, Any], id_count: int) -> dict[str, Any]:
    """Adapt an OCI spec in place, and return it. Raises InvalidArgument for a user that doesn't exist here."""
    user, linux = spec["process"]["user"], spec["linux"]
    if max(user["uid"], user["gid"]) >= id_count:
        remedy = IDS_REMEDY if id_count == 1 else SUDO_REMEDY
        raise InvalidArgument(
            f"user {user['uid']}:{user['gid']}: this lab without root has no id above {id_count - 1}: {remedy}"
        )
    # with a single id, the kernel forbids setgroups
    user["additionalGids"] = [gid for gid in user["additionalGids"] if gid < id_count] if id_count > 1 else []
    # a desktop session raises the score, and only the real root may lower it
    if not spec["process"].get("oomScoreAdj"):
        spec["process"].pop("oomScoreAdj", None)
    del linux["cgroupsPath"], linux["resources"]
    if _PING_GROUPS in linux["sysctl"]:
        linux["sysctl"][_PING_GROUPS] = f"0 {id_count - 1}"
    spec["mounts"] = [mount for mount in spec["mounts"] if mount["type"] != "cgroup"]
    for mount in spec["mounts"]:
        if mount["type"] == "devpts" and id_count <= _TERMINAL_GROUP:
            mount["options"].remove(f"gid={_TERMINAL_GROUP}")
    return spec


class _MountNamespaces:
    """The threads that ask at one time, as for each of many volumes, share one look at all processes."""

    def __init__(self) -> None:
        self._looking = threading.Lock()
        self._looks = 0
        self._by_pid: dict[int, str] = {}

    def by_pid(self) -> Mapping[int, str]:
        # a look that has begun already may miss a new process
        earlier_looks = self._looks
        with self._looking:
            if self._looks == earlier_looks:
                self._looks += 1
                self._by_pid = _read_mount_namespaces()
            return self._by_pid


def _read_mount_namespaces() -> dict[int, str]:
    namespaces = {}
    # without pathlib, which would take most of the time
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208
        with contextlib.suppress(OSError):
            namespaces[int(pid)] = os.readlink(f"/proc/{pid}/ns/mnt")  # noqa: PTH115
    return namespaces


_MOUNT_NAMESPACES = _MountNamespaces()


def pids_beside(first_pid: int) -> frozenset[int]:
    """Return a container's processes: those in the mount namespace of its first one. Blocking."""
    namespaces = _MOUNT_NAMESPACES.by_pid()
    return frozenset(pid for pid, namespace in namespaces.items() if namespace == namespaces.get(first_pid))


def load_of_processes(first_pid: int) -> tuple[int, int] | None:
    """Return a container's processor time in ns and its resident bytes; None if it has ended. Blocking."""
    pids = pids_beside(first_pid)
    ticks = pages = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            # proc_pid_stat(5): utime, stime, cutime and cstime; rss
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
            ticks += sum(map(int, fields[11:15]))
            pages += int(fields[21])
    return (ticks * 10**9 // os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE")) if pids else None
