"""Keeps the links in a container's root from steering the runtime, which prepares that root from outside. Blocking.

Runtimes resolve the targets of mounts inside the root, but some then use plain paths for /dev, and trust what they find
in /dev and /proc. Old ones also enter a working directory below /proc, which leads to the host.
"""

from __future__ import annotations

import os
import posixpath
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from shoal.errors import InvalidArgument
from shoal.language.host_paths import mount_point
from shoal.lib.disk import syscalls

SYSTEM_DIRECTORIES = ("dev", "proc", "sys")
# replaced if they are links, as in Docker
_ETC_FILES = ("hosts", "hostname", "resolv.conf")
# made by the runtime; /dev/stdout and its kind lead to no directory
_RUNTIME_LINKS = {"/dev/fd": "/proc/self/fd"}
# the kernel's limit
MAX_LINKS = 40


def repair_mountpoints(root: Path) -> None:
    """Replace links at /dev, /proc, /sys and the mounted files of /etc, in a root that no process is using."""
    for name in SYSTEM_DIRECTORIES:
        path = root / name
        if path.is_symlink() or not path.is_dir():
            path.unlink(missing_ok=True)
            path.mkdir(mode=0o755)
    if not (root / "etc").is_symlink():
        for path in (root / "etc" / name for name in _ETC_FILES):
            if path.is_symlink():
                path.unlink()
                path.touch(mode=0o644)


def check_spec(root: Path, spec: Mapping[str, Any], image_volumes: Iterable[str]) -> None:
    """Refuse mounts and a working directory that the image leads to places that belong to the runtime.

    Args:
        root: the mounted root filesystem.
        spec: the container's OCI spec.
        image_volumes: the targets of volumes that the image, not the user, has asked for.

    Raises:
        InvalidArgument: names the path, and where it leads.
    """
    of_image = {mount_point(target) for target in image_volumes}
    mounted: dict[str, Path | None] = {"/": root}
    for mount in spec["mounts"]:
        requested = mount_point(mount["destination"])
        found = _resolve(mounted, requested)
        # a user may mount something on /dev on purpose
        is_meant = found == requested and requested not in of_image
        if _is_reserved(found) and not is_meant:
            raise InvalidArgument(_refusal(f"cannot mount on {requested}", requested, found))
        mounted = {target: source for target, source in mounted.items() if not _is_below(target, found)}
        mounted[found] = Path(mount["source"]) if mount["type"] == "bind" else None
    _check_working_directory(mounted, spec["process"]["cwd"])


def check_command(pid: int, process: Mapping[str, Any]) -> None:
    """Refuse a further process whose working directory the running container with `pid` leads below /proc."""
    _check_working_directory({"/": Path(f"/proc/{pid}/root")}, process["cwd"])


def _check_working_directory(mounted: Mapping[str, Path | None], requested: str) -> None:
    found = _resolve(mounted, requested)
    if _is_below(found, "/proc") and found != "/proc":
        raise InvalidArgument(_refusal(f"cannot use the working directory {requested}", requested, found))


def _refusal(what: str, requested: str, found: str) -> str:
    reason = "it" if requested == found else f"a link leads it to {found}, which"
    return f"{what}: {reason} is reserved for the container's runtime; change the image, or choose another path"


def _is_reserved(path: str) -> bool:
    """Whether a mount would put other files where the runtime expects its own. Images may link logs to /dev/stdout."""
    return path in ("/", "/dev") or _is_below(path, "/dev/pts") or _is_below(path, "/proc")


def _is_below(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def _resolve(mounted: Mapping[str, Path | None], path: str) -> str:
    """Return a path without symbolic links, as it will be once `mounted` is; None stands for a new filesystem."""
    left, found, links = path.split("/")[::-1], "/", 0
    while left:
        step = mount_point(f"{found}/{left.pop()}")
        if step.startswith("/proc/"):
            # only the kernel knows where links lead from here, and so where `..` does
            return "/".join([step, *reversed(left)])
        target = _link_at(mounted, step)
        if target is None:
            found = step
            continue
        links += 1
        if links > MAX_LINKS:
            raise InvalidArgument(f"cannot resolve {path} in the container: too many levels of symbolic links")
        left += target.split("/")[::-1]
        found = "/" if target.startswith("/") else found
    return found


def _link_at(mounted: Mapping[str, Path | None], path: str) -> str | None:
    base = path
    while base not in mounted:
        base = posixpath.dirname(base)
    source = mounted[base]
    if source is None or base == path:
        return _RUNTIME_LINKS.get(path) if source is None else None
    try:
        with syscalls.opened_in_root(source, path.removeprefix(base), os.O_PATH | os.O_NOFOLLOW) as descriptor:
            return os.readlink("", dir_fd=descriptor) if stat.S_ISLNK(os.fstat(descriptor).st_mode) else None
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise InvalidArgument(f"cannot resolve {path} in the container: {error.strerror}") from None
