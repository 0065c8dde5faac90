"""Shows pooled data to the running containers that mount a folder above it, such as a backup tool with `/srv`.

Without a pool, they would see a plain directory there. But a mount that is made after a container's start doesn't reach
it, or reaches it writable. So it is put into the container's namespace, as read-only as the folder above it.

Nothing has to be taken back: such a mount follows its stub through renames, and the kernel drops it with the stub
(since Linux 3.18). Blocking; called in threads.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import structlog

from shoal.engine.pool_places import PoolPlaces
from shoal.language.host_paths import mount_point
from shoal.lib.disk import syscalls
from shoal.lib.mounts import MountEntry, mount_id_of, parse_mountinfo, read_mountinfo
from shoal.model.containers.container import Container

_log = structlog.get_logger(__name__)

# two threads would both find a mount missing
_SHOWING = threading.Lock()


class _Covered(NamedTuple):
    """A directory that a mount of the pool covers on the host. `path` begins at the root of its filesystem."""

    device: str
    path: PurePosixPath
    mount: MountEntry


def show_pool(pool: PoolPlaces, containers: Iterable[Container], has_options: Callable[[str], bool]) -> None:
    """Failures are logged. `has_options`: whether a volume has those, and so may be a folder of the host."""
    candidates = [each for each in containers if each.state.pid and _has_host_folder(each, has_options)]
    if not candidates or not pool.is_mounted:
        return
    covered = list(_covered_directories(pool))
    for container in candidates:
        try:
            with _SHOWING:
                _show_to(container, covered, pool)
        except OSError as error:
            # it may just have ended
            if Path(f"/proc/{container.state.pid}/root").exists():
                _log.error(
                    "cannot show a container the pooled data below its mounts: restart it",
                    container=container.config.name,
                    reason=str(error),
                )


def _has_host_folder(container: Container, has_options: Callable[[str], bool]) -> bool:
    return any(mount.type == "bind" or has_options(mount.source) for mount in container.config.mounts)


def _covered_directories(pool: PoolPlaces) -> Iterator[_Covered]:
    places = {*pool.mounted(), str(pool.mount.resolve())}
    mounts = {each.id: each for each in parse_mountinfo(read_mountinfo())}
    for mount in mounts.values():
        if mount.place in places and (parent := mounts.get(mount.parent_id)) is not None:
            path = PurePosixPath(parent.root) / PurePosixPath(mount.place).relative_to(parent.place)
            yield _Covered(parent.device, path, mount)


def _show_to(container: Container, covered: Collection[_Covered], pool: PoolPlaces) -> None:
    pid = container.state.pid
    mounts = parse_mountinfo(read_mountinfo(pid))
    children = {(each.parent_id, each.place): each for each in mounts}
    # what a container mounts by itself has the access that it has asked for
    own_places = {mount_point(each.target) for each in container.config.mounts}
    for above, directory in _mounts_above(mounts, covered):
        place = str(PurePosixPath(above.place) / directory.path.relative_to(above.root))
        present = children.get((above.id, place))
        is_missing = present is None and directory.mount.place != str(pool.mount.resolve())
        is_too_open = present is not None and above.is_read_only and not present.is_read_only
        if place in own_places or not (is_missing or is_too_open):
            continue
        try:
            descriptor = syscalls.open_without_links(Path(f"/proc/{pid}/root"), place.lstrip("/"))
        except (FileNotFoundError, NotADirectoryError):
            continue  # another of its mounts hides the place
        try:
            if present is None and mount_id_of(descriptor) == above.id:
                syscalls.bind_into(pid, directory.mount.place, descriptor, is_read_only=above.is_read_only)
            elif present is not None and mount_id_of(descriptor) == present.id:
                syscalls.make_read_only(pid, descriptor)
        finally:
            os.close(descriptor)


def _mounts_above(mounts: Iterable[MountEntry], covered: Collection[_Covered]) -> Iterator[tuple[MountEntry, _Covered]]:
    for mount in mounts:
        prefix = f"{mount.root.rstrip('/')}/"
        for directory in covered:
            if directory.device == mount.device and str(directory.path).startswith(prefix):
                yield mount, directory
