"""Prepares what a container mounts besides directories of the host: volumes, images, and parts of both. Blocking."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Mapping
from pathlib import Path

from shoal.core.containers.volume import uncovered
from shoal.engine.runtime.root.rootfs import MOUNT_SOURCES, ContainerLayout, layer_paths
from shoal.engine.runtime.root.volume_filling import fill_if_empty, settle_filling
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.lib.disk import syscalls
from shoal.lib.rootless import overlay_options
from shoal.model.containers.container import ContainerConfig, ImageRecord
from shoal.model.containers.spec import ImageOptions, Mount, VolumeOptions


def make_volumes(
    layout: ContainerLayout,
    volumes: Mapping[str, Path],
    container_id: str,
    config: ContainerConfig,
    image: ImageRecord,
    root: Path,
    fills: bool,
) -> dict[str, str]:
    """Prepare a container's volumes, and return a map from target to directory.

    `volumes` has the directories of named ones; those that it lacks are left out.
    `fills`: fill empty ones from the image, which happens only until the first start: a container may delete its data.
    """
    wanted = {mount.target: mount for mount in config.mounts if mount.type == "volume"}
    anonymous = uncovered(image.volumes, config.mounts)
    result: dict[str, str] = {}
    for number, target in enumerate([*wanted, *anonymous]):
        mount = wanted.get(target, Mount(type="volume", target=target))
        options = mount.volume_options or VolumeOptions()
        if mount.source:
            if mount.source not in volumes:
                continue
            path = volumes[mount.source]
        else:
            path = layout.directory(container_id) / "volumes" / str(number)
            path.mkdir(parents=True, exist_ok=True, mode=0o755)
        settle_filling(path, layout.exec_root)
        if options.subpath:
            path = provide_part(layout, container_id, path, options.subpath, f"volume {mount.source}")
            settle_filling(path, layout.exec_root)
        if fills and not options.no_copy and path.is_dir():
            fill_if_empty(path, root, target, layout.exec_root)
        result[target] = str(path)
    return result


def mount_image(
    layout: ContainerLayout, container_id: str, mount: Mount, layers: tuple[str, ...], image_id: str
) -> str:
    """Mount an image read-only on the host, and return the path of what the container asked for.

    Args:
        layout: paths of containers.
        container_id: the container.
        mount: the requested mount.
        layers: short names of the image's layers, topmost first.
        image_id: the image.

    Raises:
        ShoalError: overlayfs refuses the mount.
        InvalidArgument, NotFound: see `provide_part`.
    """
    path, empty = _new_directory(layout, container_id), _new_directory(layout, container_id)
    try:
        with layer_paths(layout, layers) as names:
            # overlayfs wants two layers at least if nothing is written
            options = f"lowerdir={':'.join((*names, str(empty)))}"
            syscalls.mount("overlay", path, "overlay", syscalls.MS_RDONLY, overlay_options(options))
    except OSError as error:
        raise ShoalError(f"cannot mount image {mount.source} ({image_id}): {error}") from None
    subpath = (mount.image_options or ImageOptions()).subpath
    return str(provide_part(layout, container_id, path, subpath, f"image {mount.source}") if subpath else path)


def provide_part(layout: ContainerLayout, container_id: str, base: Path, subpath: str, owner: str) -> Path:
    """Return a path at which a part of `base` is mounted, so that no later change of a link can lead elsewhere.

    Args:
        layout: paths of containers.
        container_id: the container that mounts it.
        base: a directory, whose content is not trusted.
        subpath: of a file or directory below it.
        owner: what `base` is, for errors.

    Raises:
        InvalidArgument: a link leads out of `base`.
        NotFound: there is nothing.
    """
    try:
        descriptor = syscalls.open_beneath(base, subpath, os.O_PATH)
    except OSError as error:
        if error.errno == errno.EXDEV:
            reason = "path concatenation escapes the base directory"
            raise InvalidArgument(f"{reason}: {subpath} is a link that leads out of {owner}") from None
        reason = "it does not exist" if error.errno == errno.ENOENT else str(error.strerror)
        raise NotFound(f"cannot access path {subpath} of {owner}: {reason}") from None
    try:
        target = _new_directory(layout, container_id)
        if not stat.S_ISDIR(os.fstat(descriptor).st_mode):
            target /= "file"
            target.touch()
        syscalls.mount(f"/proc/self/fd/{descriptor}", target, "", syscalls.MS_BIND | syscalls.MS_REC, "")
    finally:
        os.close(descriptor)
    return target


def _new_directory(layout: ContainerLayout, container_id: str) -> Path:
    parent = layout.bundle(container_id) / MOUNT_SOURCES
    parent.mkdir(parents=True, exist_ok=True)
    path = parent / str(len(list(parent.iterdir())))
    path.mkdir()
    return path
