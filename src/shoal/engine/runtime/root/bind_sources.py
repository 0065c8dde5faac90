"""Finds what a container's bind mounts stand for on the host. Blocking."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from shoal.core.containers.docker_paths import own_counterpart
from shoal.core.containers.volume import data_of
from shoal.core.services.data_sources import overlap
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.runtime.oci import overlaps
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import InvalidArgument, NoBindSource
from shoal.language.host_paths import is_data_folder, is_within
from shoal.lib.rootless import mapped_owner
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import BindOptions, Mount

# what a container may ask for if it sees the daemon's data root: with others, it would keep the filesystems of other
# containers mounted
_PROPAGATIONS_WITH_DATA_ROOT = ("rslave", "rshared")


def source_on_host(layout: ContainerLayout, source: str) -> str:
    """Return the path that is mounted if a container asks for `source`: the same, unless it is one of Docker's."""
    own, redirects = _counterpart(layout, source), layout.defaults.redirects_docker_paths
    if own and redirects is None:
        redirects = not Path(source).exists()
    return own if own and redirects else source


def with_sources_on_host(layout: ContainerLayout, config: ContainerConfig) -> ContainerConfig:
    """Return the configuration with the paths that are really mounted. It isn't stored: clients see what they sent."""

    def redirected(mount: Mount) -> Mount:
        if mount.type != "bind" or (source := source_on_host(layout, mount.source)) == mount.source:
            return mount
        return with_propagation(replace(mount, source=source), str(layout.data_root), is_checked=False)

    return replace(config, mounts=tuple(map(redirected, config.mounts)))


def prepare_binds(layout: ContainerLayout, config: ContainerConfig) -> ContainerConfig:
    """Like `with_sources_on_host`, and create missing sources where that is requested. Raises InvalidArgument."""
    config = with_sources_on_host(layout, config)
    pool = PoolPlaces(layout.data_root)
    for folder in pool.folders():
        if overlap((folder,), data_of(config)):
            pool.require(Path(folder))
    missing = [mount for mount in config.mounts if mount.type == "bind" and not Path(mount.source).exists()]
    # it may be a file, and is created with its content
    missing = [
        mount
        for mount in missing
        if not (_is_created(mount) and any(each.target == mount.target for each in config.fillings))
    ]
    # first refuse: an empty folder that is left behind would later be taken for the one with the data
    for mount in missing:
        is_created = any(_is_created(other) and is_within(other.source, mount.source) for other in missing)
        if not is_created:
            raise NoBindSource(f'invalid mount config for type "bind": bind source path does not exist: {mount.source}')
    for mount in missing:
        try:
            Path(mount.source).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise InvalidArgument(
                f"error while creating mount source path '{mount.source}': {error.strerror}"
            ) from None
    return config


def hand_over_new_folders(config: ContainerConfig, uid: int, gid: int) -> None:
    """Give a user the created folders that are still root's and have no files. A reader may have started first."""
    for mount in (each for each in config.mounts if _is_created(each) and not each.read_only):
        path = Path(mount.source).resolve()
        is_unclaimed = path.is_dir() and path.stat().st_uid == 0 and is_data_folder(str(path))
        if is_unclaimed and not any(files for _, _, files in os.walk(path)):
            # network filesystems may not let root do that
            with contextlib.suppress(OSError):
                os.chown(path, *mapped_owner(uid, gid))


def _is_created(mount: Mount) -> bool:
    return mount.bind_options is not None and mount.bind_options.create_mountpoint


def foreign_sources(layout: ContainerLayout, config: ContainerConfig) -> tuple[str, ...]:
    """Return the paths at which a container sees another engine, unless the settings have decided about that."""
    if layout.defaults.redirects_docker_paths is not None:
        return ()
    return tuple(
        mount.source
        for mount in with_sources_on_host(layout, config).mounts
        if mount.type == "bind"
        and (own := _counterpart(layout, mount.source))
        and os.path.realpath(mount.source) not in map(os.path.realpath, (own, *layout.defaults.api_sockets))
    )


def _counterpart(layout: ContainerLayout, source: str) -> str:
    return own_counterpart(source, layout.defaults.api_sockets, str(layout.data_root))


def with_propagation(mount: Mount, data_root: str, is_checked: bool) -> Mount:
    """Return a bind mount with the propagation it gets if it overlaps with the daemon's data root."""
    if mount.type != "bind" or not overlaps(mount.source, data_root):
        return mount
    options = mount.bind_options or BindOptions()
    if not options.propagation:
        return replace(mount, bind_options=replace(options, propagation="rslave"))
    if is_checked and options.propagation not in _PROPAGATIONS_WITH_DATA_ROOT:
        raise InvalidArgument(
            'invalid mount config: must use either propagation mode "rslave" or "rshared" when mount source is within '
            f'the daemon root, daemon root: "{data_root}", bind mount source: "{mount.source}", propagation: '
            f'"{options.propagation}"'
        )
    return mount
