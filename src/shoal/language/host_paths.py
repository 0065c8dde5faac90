"""What the paths of a mount say: about its source, and about its place in the container."""

from __future__ import annotations

import posixpath
import re

# paths through which a container talks to its host
_INTERFACES = re.compile(r"/(proc|sys|dev(?!/shm))(/.*)?|/etc/(localtime|timezone)|.*\.sock(et)?")
# what belongs to the operating system or to a container engine
_SYSTEM = re.compile(
    r"/(etc|home|media|mnt|opt|root|srv|tmp|usr|usr/local|var|var/lib|var/log|var/tmp)?"
    r"|/(boot|dev|run|var/run|(usr/)?(s?bin|lib|lib64)|var/lib/(docker|shoal|containerd))(/.*)?"
)


def is_host_interface(path: str) -> bool:
    """Whether a path leads to the kernel, a device, a socket or the time zone, and so holds no data."""
    return _INTERFACES.fullmatch(path) is not None


def is_data_folder(path: str) -> bool:
    """Whether a path can be a service's own data, rather than a part of the host that the service looks after."""
    is_fixed = path.startswith("/") and "{{" not in path
    return (
        is_fixed and not is_host_interface(path) and not _SYSTEM.fullmatch("/" + posixpath.normpath(path).lstrip("/"))
    )


def is_within(path: str, folder: str) -> bool:
    """Whether an absolute path is a folder itself, or below it."""
    return f"{posixpath.normpath(path)}/".startswith(f"{posixpath.normpath(folder).rstrip('/')}/")


def mount_point(target: str) -> str:
    """Return the one spelling of a path in a container. Compare targets only in this form, or a mount hides another."""
    return posixpath.normpath("/" + target.lstrip("/"))
