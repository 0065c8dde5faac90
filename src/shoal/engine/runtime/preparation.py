"""Loads container records, and prepares a run: what it needs on the host, and the request for the keeper.

Blocking; called in a thread.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Any

import structlog

from shoal.core.containers.volume import is_anonymous
from shoal.engine import records
from shoal.engine.full_disk import refuse_if_full
from shoal.engine.images.images import LocalImages
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.engine.runtime.cdi import find_named_devices
from shoal.engine.runtime.device_edits import add_edits
from shoal.engine.runtime.devices import find_devices
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.limits import apply_limits, share_realtime
from shoal.engine.runtime.log_options import LogSettings, log_settings
from shoal.engine.runtime.oci import ContainerPaths, make_spec, with_init, with_security
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.bind_sources import hand_over_new_folders, prepare_binds
from shoal.engine.runtime.root.checks import check_spec, repair_mountpoints
from shoal.engine.runtime.root.mount_sources import make_volumes, mount_image
from shoal.engine.runtime.users import resolve
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.lib.disk import syscalls
from shoal.lib.disk.set_aside import setting_aside
from shoal.lib.rootless import mapped_owner
from shoal.model.containers.container import Container
from shoal.model.containers.project_files import (
    IMAGE_PATH,
    Filling,
)
from shoal.model.containers.runtimes import Runtime
from shoal.model.containers.spec import Mount

_log = structlog.get_logger(__name__)


def load_containers(layout: rootfs.ContainerLayout) -> list[Container]:
    """Return the containers with complete records; remove the remains of others."""
    found = []
    for directory in sorted(layout.containers.iterdir()):
        with setting_aside(directory):
            container = records.load_container(directory)
            if container is None:
                reason = "it has no record"
                _log.info("removing the remains of a container", container_id=directory.name, reason=reason)
                rootfs.discard(layout, directory.name)
            else:
                found.append(container)
                layout.note_cgroup(container)
    known = {container.id for container in found}
    for leftover in [*layout.bundles.iterdir(), *layout.secrets.iterdir()]:
        if leftover.name not in known:
            with setting_aside(leftover):
                rootfs.discard(layout, leftover.name)
    return found


def prepare_run(
    layout: rootfs.ContainerLayout, images: LocalImages, volumes: Mapping[str, Path], container: Container, host: Host
) -> None:
    """Create what a run needs: root filesystem, files, spec, FIFOs. Raises ShoalError, InvalidArgument.

    `host`: what the machine allows with the container's runtime.
    """
    config = with_security(with_init(container.config, layout.defaults, host), layout.defaults)
    container_id = container.id
    refuse_if_full(layout.exec_root)
    rootfs.release(layout, container_id)
    records.forget_run(layout.directory(container_id))
    share_realtime(config, host, str(PurePosixPath(layout.cgroup(container_id)).parent))
    image = images.of_container(container.image_id)
    config = prepare_binds(layout, config)
    root = mount_root(layout, images, container)
    repair_mountpoints(root)
    passwd, group = (syscalls.read_in_root(root, f"/etc/{name}") for name in ("passwd", "group"))
    identity = resolve(config.user or image.user, config.groups, passwd, group)
    if config.owns_new_folders and identity.uid:
        hand_over_new_folders(config, identity.uid, identity.gid)
    for mount, filling, owner in _fillings(container, (identity.uid, identity.gid)):
        fill_mount(layout, images, mount.source, filling, owner, may_write=not mount.read_only)
    rootfs.hand_over_private_files(layout, container_id, config, (identity.uid, identity.gid))
    binds = rootfs.write_etc_files(layout, container_id, config) + rootfs.file_binds(layout, container_id, config)
    is_first = not container.state.started_at_ns
    directories = make_volumes(layout, volumes, container_id, config, image, root, fills=is_first)
    directories |= mount_images(layout, images, container)
    named = find_named_devices(config.named_devices, layout.cdi_directories)
    places = ContainerPaths(
        root=str(root),
        cgroup=layout.cgroup(container_id),
        binds=binds,
        volumes=directories,
        devices=tuple({node.path: node for node in (*find_devices(config), *named.nodes)}.values()),
        data_root=str(layout.data_root),
        shared_memory=rootfs.mount_shared_memory(layout, container_id, config),
    )
    spec = make_spec(config, image, container_id, container.arguments, identity, places, host)
    if named.edits:
        spec = add_edits(spec, named.edits)
    chosen = {mount.target for mount in config.mounts if not is_anonymous(mount)}
    check_spec(root, spec, set(image.volumes) - chosen)
    bundle = layout.bundle(container_id)
    (bundle / "config.json").write_text(json.dumps(spec))
    if not config.tty:
        for name in ("stdout", "stderr"):
            os.mkfifo(bundle / name, 0o600)


def prepare_fillings(layout: rootfs.ContainerLayout, images: LocalImages, container: Container) -> None:
    """Do ahead of a container's start what its mounts allow. The start does whatever is missing, and reports errors."""
    try:
        for mount, filling, owner in _fillings(container, _likely_user(layout, images, container)):
            if origin := _origin(layout, images, filling):
                here = FilledMount(layout.data_root, mount.source, filling.files.name)
                here.prepare(filling, origin, mapped_owner(*owner))
    except (OSError, ShoalError) as error:
        _log.info("cannot prepare the project's files", container_id=container.id, reason=str(error))


def create_filled_folders(layout: rootfs.ContainerLayout, images: LocalImages, container: Container) -> None:
    """Create the missing folders that a container's start would fill. Only their images tell them from files."""
    for mount, filling, _ in _fillings(container, (0, 0)):
        origin = _origin(layout, images, filling)
        is_created = mount.bind_options is not None and mount.bind_options.create_mountpoint
        if is_created and not mount.read_only and origin is not None and origin.is_dir():
            Path(mount.source).mkdir(parents=True, exist_ok=True)


def _likely_user(layout: rootfs.ContainerLayout, images: LocalImages, container: Container) -> tuple[int, int]:
    """Look the user up in the layers, since some root filesystems can be mounted only once."""
    layers = [layout.layer_root / name for name in layer_directories(images, container.image_id)]

    def topmost(path: str) -> str:
        return next(filter(None, (syscalls.read_in_root(layer, path) for layer in layers)), "")

    user = container.config.user or images.of_container(container.image_id).user
    try:
        identity = resolve(user, (), topmost("/etc/passwd"), topmost("/etc/group"))
    except (OSError, ShoalError):
        # the start corrects the owner
        return 0, 0
    return identity.uid, identity.gid


def _fillings(container: Container, user: tuple[int, int]) -> Iterator[tuple[Mount, Filling, tuple[int, int]]]:
    """Yield each filled mount with its files and their owner, outer folders first."""
    mounts = {mount.target: mount for mount in container.config.mounts}
    for filling in sorted(container.config.fillings, key=lambda each: mounts[each.target].source):
        # an entry point that starts as root may become the user who owns the checkout
        yield mounts[filling.target], filling, user if user[0] else filling.files.owner


def _origin(layout: rootfs.ContainerLayout, images: LocalImages, filling: Filling) -> Path | None:
    layers = layer_directories(images, filling.image_id) if filling.image_id else ()
    return layout.layer_root / layers[-1] / IMAGE_PATH if layers else None


def fill_mount(
    layout: rootfs.ContainerLayout,
    images: LocalImages,
    source: str,
    filling: Filling,
    owner: tuple[int, int],
    *,
    may_write: bool,
) -> None:
    mount = FilledMount(layout.data_root, source, filling.files.name)
    try:
        mount.fill(filling, _origin(layout, images, filling), mapped_owner(*owner), may_write=may_write)
    except OSError as error:
        raise InvalidArgument(f"cannot write the project's files to {source}: {error.strerror}") from None


def mount_root(layout: rootfs.ContainerLayout, images: LocalImages, container: Container) -> Path:
    """Mount the root filesystem of a stopped container and return the path. Raises ShoalError."""
    starts_again = container.config.may_start_again
    return rootfs.mount_root(layout, container.id, layer_directories(images, container.image_id), starts_again)


def mount_images(layout: rootfs.ContainerLayout, images: LocalImages, container: Container) -> dict[str, str]:
    """Mount the images that a container asks for besides its own; return a map from target to path."""
    return {
        mount.target: mount_image(layout, container.id, mount, layer_directories(images, image_id), image_id)
        for mount in container.config.mounts
        if mount.type == "image" and (image_id := container.config.mounted_images.get(mount.target))
    }


def layer_directories(images: LocalImages, image_id: str) -> tuple[str, ...]:
    """Return the short names of an image's layers, topmost first. Raises ShoalError if they no longer exist."""
    image = images.of_container(image_id)
    layers = [images.content.index.layer(diff_id) for diff_id in reversed(image.layers)]
    if None in layers:
        raise ShoalError(f"the layers of image {image_id} are missing; pull it again")
    return (*images.content.correcting_layers(image.id), *(layer.directory for layer in layers if layer is not None))


def run_request(
    layout: rootfs.ContainerLayout, container: Container, runtime: Runtime, forward: dict[str, Any] | None
) -> dict[str, Any]:
    """Return the keeper's request to run a container. `forward` describes the receiver of its log."""
    settings: LogSettings = log_settings(container.config, container.log_path)
    return {
        "id": container.id,
        "directory": str(layout.directory(container.id)),
        "bundle": str(layout.bundle(container.id)),
        "runtime": runtime.command,
        "runc_root": str(layout.runc_root),
        "memory_cgroup": layout.memory_cgroup(container.id),
        "terminal": container.config.tty,
        "open_stdin": container.config.open_stdin,
        "stdin_once": container.config.closes_stdin_on_detach,
        "console_socket": str(layout.consoles / container.id[:12]),
        "log": {
            "path": settings.path,
            "max_bytes": settings.max_bytes,
            "max_files": settings.max_files,
            "forward": forward,
        },
    }


def limit_run(layout: rootfs.ContainerLayout, container_id: str, arguments: list[str]) -> None:
    """Change the limits of a running container, with the runtime that it was started with."""
    apply_limits(records.runtime_of_run(layout.directory(container_id)), layout.runc_root, container_id, arguments)


def stop_signal_of(images: LocalImages, container: Container) -> str:
    """Return the signal that stops a container: its own, its image's, or SIGTERM."""
    try:
        from_image = images.of_container(container.image_id).stop_signal
    except NotFound:
        from_image = ""
    return container.config.stop_signal or from_image or "SIGTERM"
