"""Mounts a stopped container's files as its processes would see them, so that `docker cp` reaches its volumes too.

Blocking; called in a thread. The mounts are made in the daemon's own mount namespace below the container's root, and
`rootfs.release` removes them together with it.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Mapping
from pathlib import Path

from shoal.engine.images.images import LocalImages
from shoal.engine.runtime.preparation import mount_images, mount_root
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.bind_sources import with_sources_on_host
from shoal.engine.runtime.root.mount_sources import make_volumes
from shoal.errors import ShoalError
from shoal.lib.disk import syscalls
from shoal.model.containers.container import Container

_READ_ONLY_REMOUNT = syscalls.MS_REMOUNT | syscalls.MS_BIND | syscalls.MS_RDONLY


def mount_stopped(
    layout: rootfs.ContainerLayout, images: LocalImages, volumes: Mapping[str, Path], container: Container
) -> Path:
    """Mount the root filesystem of a stopped container with its volumes and bind mounts; return the path.

    Raises:
        ShoalError: something can't be mounted.
    """
    config = with_sources_on_host(layout, container.config)
    root = mount_root(layout, images, container)
    image = images.of_container(container.image_id)
    if working_directory := config.working_dir or image.working_dir:
        _make_mountpoint(root, working_directory, is_directory=True)
    sources = make_volumes(layout, volumes, container.id, config, image, root, fills=not container.state.started_at_ns)
    sources |= mount_images(layout, images, container)
    sources |= {mount.target: mount.source for mount in config.mounts if mount.type == "bind"}
    read_only = {mount.target for mount in config.mounts if mount.read_only or mount.type == "image"}
    if container.state.started_at_ns:
        # the container's processes have seen these files, too
        written = rootfs.write_etc_files(layout, container.id, config)
        sources |= {bind.target: bind.source for bind in written}
        read_only |= {bind.target for bind in written if bind.read_only}
    try:
        # parents before children
        for target in sorted(sources, key=lambda path: posixpath.normpath(path).count("/")):
            _bind(root, target, sources[target], target in read_only)
        if config.read_only:
            syscalls.mount("", root, "", _READ_ONLY_REMOUNT, "")
    except OSError as error:
        raise ShoalError(f"cannot mount the files of container {config.name}: {error}") from None
    return root


def fill_volumes(
    layout: rootfs.ContainerLayout, images: LocalImages, volumes: Mapping[str, Path], container: Container
) -> Path:
    """Mount only the root filesystem of a new container, and fill its empty volumes from it. Raises ShoalError."""
    root = mount_root(layout, images, container)
    image = images.of_container(container.image_id)
    make_volumes(layout, volumes, container.id, container.config, image, root, fills=True)
    return root


def _bind(root: Path, target: str, source: str, read_only: bool) -> None:
    if not os.path.lexists(source):
        # a bind mount whose source appears before the start
        return
    _make_mountpoint(root, target, is_directory=Path(source).is_dir())
    with syscalls.opened_in_root(root, target, os.O_PATH) as descriptor:
        syscalls.mount(source, Path(f"/proc/self/fd/{descriptor}"), "", syscalls.MS_BIND | syscalls.MS_REC, "")
    # a new descriptor, because the first one is below the mount
    with syscalls.opened_in_root(root, target, os.O_PATH) as descriptor:
        mounted = Path(f"/proc/self/fd/{descriptor}")
        # otherwise removing it would also unmount what is mounted below the source
        syscalls.mount("", mounted, "", syscalls.MS_PRIVATE | syscalls.MS_REC, "")
        if read_only:
            syscalls.mount("", mounted, "", _READ_ONLY_REMOUNT, "")


def _make_mountpoint(root: Path, target: str, is_directory: bool) -> None:
    """Create a missing mountpoint, as the first start would."""
    parts = [part for part in posixpath.normpath(target).split("/") if part]
    for number, name in enumerate(parts, 1):
        try:
            with syscalls.opened_in_root(root, "/".join(parts[:number]), os.O_PATH):
                continue
        except FileNotFoundError:
            pass
        with syscalls.opened_in_root(root, "/".join(parts[: number - 1]) or "/", os.O_PATH | os.O_DIRECTORY) as parent:
            if is_directory or number < len(parts):
                os.mkdir(name, 0o755, dir_fd=parent)
            else:
                os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644, dir_fd=parent))
