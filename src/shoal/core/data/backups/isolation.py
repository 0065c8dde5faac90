"""Derives from a task's container one that can run beside it without touching anything real."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from shoal.core.containers.oom_score import BACKGROUND_SCORE
from shoal.core.containers.volume import ANONYMOUS
from shoal.language.host_paths import is_host_interface
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Mount, VolumeOptions

TRIAL_LABEL = "shoal.trial-restore"
# if memory runs out, the kernel kills this container and not the real database


def sources_to_replace(config: ContainerConfig, files: Collection[str], volumes: Collection[str]) -> list[str]:
    """Return the volumes and folders that get a scratch volume in their place.

    Mounting a folder read-only wouldn't do, since the real database may have its socket there.

    Args:
        config: of a task.
        files: the sources of bind mounts that are no directories.
        volumes: those that the node has. Mounting another would create it.
    """
    mounts = (each for each in config.mounts if each.type in ("", "bind", "volume") and each.source)
    return sorted(
        {
            each.source
            for each in mounts
            if each.source not in files and not _reaches_host(each)
            if not each.read_only or (each.type == "volume" and each.source not in volumes)
        }
    )


def isolated(
    config: ContainerConfig, name: str, scratch_names: Mapping[str, str], own_names: Sequence[str] = ()
) -> ContainerConfig:
    """Return a container without network, devices and real data. `scratch_names`: by the sources that they replace."""
    return replace(
        config,
        name=name,
        # with the labels of a task, it would be taken for one
        labels={TRIAL_LABEL: ""},
        mounts=tuple(_isolated_mount(each, scratch_names) for each in config.mounts if not _reaches_host(each)),
        network_namespace=None,
        # so that its host name and the names of its service resolve
        addresses=("127.0.0.1",),
        hosts=(*config.hosts, *(f"127.0.0.1 {each}" for each in own_names)),
        privileged=False,
        devices=(),
        named_devices=(),
        host_namespaces=(),
        oom_score_adj=BACKGROUND_SCORE,
        log_driver="json-file",
        log_options={},
    )


def _isolated_mount(mount: Mount, scratch_names: Mapping[str, str]) -> Mount:
    if mount.source not in scratch_names:
        return replace(mount, read_only=True) if mount.source else mount
    options = mount.volume_options or VolumeOptions(no_copy=mount.type != "volume")
    return Mount(
        type="volume",
        source=scratch_names[mount.source],
        target=mount.target,
        read_only=mount.read_only,
        volume_options=replace(options, labels={ANONYMOUS: ""}, driver_config=None),
    )


def _reaches_host(mount: Mount) -> bool:
    return mount.type in ("", "bind") and is_host_interface(mount.source) and not mount.source.startswith("/etc/")
