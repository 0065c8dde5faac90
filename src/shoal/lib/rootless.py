"""What differs in a lab without root, whose nodes are root only in a user namespace."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path

# Names the directory of the user's labs. Being in a user namespace isn't the sign: a node in an unprivileged system
# container is in one too, and has cgroups.
ROOTLESS_VARIABLE = "SHOAL_LAB_ROOTLESS"
SUDO_REMEDY = "make the lab with sudo"
IDS_REMEDY = (
    "install newuidmap (the package uidmap), get a range in /etc/subuid and /etc/subgid, and make the lab again"
)


def is_rootless() -> bool:
    """Whether this process belongs to a lab without root."""
    return ROOTLESS_VARIABLE in os.environ


@cache
def id_count() -> int:
    """Return how many users exist here, and as many groups. They begin at 0."""
    return sum(map(int, Path("/proc/self/uid_map").read_text().split()[2::3]))


def mapped_owner(uid: int, gid: int) -> tuple[int, int]:
    """Return a user and a group, with root in place of one that a lab without root doesn't have."""
    if not is_rootless():
        return uid, gid
    return uid if uid < id_count() else 0, gid if gid < id_count() else 0


def overlay_prefix() -> str:
    """Return how the names of overlayfs's own attributes begin; only the real root may use `trusted`."""
    return "user.overlay." if is_rootless() else "trusted.overlay."


def overlay_options(options: str) -> str:
    """Complete the options of an overlay mount to match `overlay_prefix`."""
    return f"{options},userxattr" if is_rootless() else options
