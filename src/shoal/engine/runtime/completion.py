"""Completes the configuration of a new container with what its image, this node and the daemon's settings decide."""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.containers.hosts import with_host_gateway
from shoal.core.containers.image_defaults import with_image_settings
from shoal.core.containers.volume import with_names
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.oci import MASKED_PATHS, default_cgroup_namespace
from shoal.engine.runtime.root.bind_sources import with_propagation
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import InvalidArgument, NotFound
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, ContainerKind, ImageRecord


def complete(
    config: ContainerConfig,
    image: ImageRecord,
    find_image: Callable[[str], ImageRecord],
    layout: ContainerLayout,
    make_name: Callable[[], str],
) -> ContainerConfig:
    """Return the configuration with everything that Docker decides when it creates a container.

    Args:
        config: as requested.
        image: the container's image.
        find_image: returns an image by its name. Raises NotFound.
        layout: has the daemon's settings and what the machine allows.
        make_name: returns a new name for a volume on each call.

    Raises:
        InvalidArgument: a mount of an image that this node doesn't have, or one that would keep others' mounts.
    """
    defaults, host, data_root = layout.defaults, layout.host, str(layout.data_root)
    config = with_names(with_image_settings(config, image), image.volumes, make_name)
    has_own_ipc = "ipc" not in config.host_namespaces and not config.standalone.ipc_mode
    ipc_mode = config.ipc_mode or (defaults.ipc_mode if has_own_ipc and defaults.ipc_mode != "private" else "")
    return replace(
        config,
        cgroup_namespace=config.cgroup_namespace or _cgroup_namespace(config, host, defaults.cgroup_namespace),
        ipc_mode=ipc_mode,
        cgroup_parent=config.cgroup_parent or defaults.cgroup_parent,
        hosts=with_host_gateway(config.hosts, defaults.host_gateways) if defaults.host_gateways else config.hosts,
        shm_bytes=config.shm_bytes or defaults.shm_bytes,
        masked_paths=_masked_paths(config, host),
        mounts=tuple(
            with_propagation(mount, data_root, config.kind is ContainerKind.STANDALONE) for mount in config.mounts
        ),
        mounted_images=_mounted_images(config, find_image),
    )


def _cgroup_namespace(config: ContainerConfig, host: Host, default: str) -> str:
    usual = default_cgroup_namespace(host)
    # with cgroup v1, privileged containers manage the host's cgroups
    return usual if config.privileged and not host.cgroup_v2 else default or usual


def _masked_paths(config: ContainerConfig, host: Host) -> tuple[str, ...] | None:
    is_open = config.privileged or config.unmasked
    if config.masked_paths is not None or is_open or not host.thermal_paths:
        return config.masked_paths
    return (*MASKED_PATHS, *host.thermal_paths)


def _mounted_images(config: ContainerConfig, find_image: Callable[[str], ImageRecord]) -> dict[str, str]:
    found = {}
    for mount in config.mounts:
        if mount.type == "image":
            try:
                found[mount.target] = find_image(mount.source).id
            except NotFound as error:
                # on NotFound, the docker command would pull the container's own image
                reason = f"{error.message}: pull it first"
                raise InvalidArgument(f'invalid mount config for type "image": {reason}') from None
    return found
