"""What the path of a bind mount says about its source."""

from __future__ import annotations

import posixpath
import re

# paths through which a container talks to its host
_INTERFACES = re.compile(r"/(proc|sys|dev(?!/shm))(/.*)?|/etc/(localtime|timezone)|.*\.sock(et)?")


def is_host_interface(path: str) -> bool:
    """Whether a path leads to the kernel, a device, a socket or the time zone, and so holds no data."""
    return _INTERFACES.fullmatch(path) is not None


def is_within(path: str, folder: str) -> bool:
    """Whether an absolute path is a folder itself, or below it."""
    return f"{posixpath.normpath(path)}/".startswith(f"{posixpath.normpath(folder).rstrip('/')}/")
