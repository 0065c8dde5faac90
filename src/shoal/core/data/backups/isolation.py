"""Derives from a task's container one that can run beside it without touching anything real.

A rehearsal starts a database on restored files while the real one runs. That copy must not write to the real volume,
join a cluster or send mail, so it gets scratch volumes and no network.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from shoal.core.containers.oom_score import BACKGROUND_SCORE
from shoal.core.containers.volume import ANONYMOUS
from shoal.language.host_paths import is_host_interface
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Mount, VolumeOptions

TRIAL_LABEL = "shoal.trial-restore"


def sources_to_replace(config: ContainerConfig, files: Collection[str], volumes: Collection[str]) -> list[str]:
    """Return the volumes and folders that get a scratch volume in their place.

    Mounting a folder read-only wouldn't do, since the real database may have its socket there.

    Args:
        config: of a task.
        files: the sources of bind mounts that are no directories.
        volumes: those that the node has. Mounting another would create it.
    """
    sources = set()
    for mount in config.mounts:
        is_directory = mount.type in ("", "bind", "volume") and mount.source and mount.source not in files
        would_be_created = mount.type == "volume" and mount.source not in volumes
        if is_directory and not _reaches_host(mount) and (not mount.read_only or would_be_created):
            sources.add(mount.source)
    return sorted(sources)


def isolated(
    config: ContainerConfig, name: str, scratch_names: Mapping[str, str], own_names: Sequence[str] = ()
) -> ContainerConfig:
    """Return a container without network, devices and real data. `scratch_names`: by the sources that they replace."""
    return replace(
        config,
        name=name,
        # with the labels of a task, it would be taken for one
        labels={TRIAL_LABEL: ""},
        mounts=tuple(_isolated_mount(mount, scratch_names) for mount in config.mounts if not _reaches_host(mount)),
        network_namespace=None,
        # so that its host name and the names of its service resolve
        addresses=("127.0.0.1",),
        hosts=(*config.hosts, *(f"127.0.0.1 {own_name}" for own_name in own_names)),
        privileged=False,
        devices=(),
        named_devices=(),
        host_namespaces=(),
        # if memory runs out, the kernel kills this container and not the real database
        oom_score_adj=BACKGROUND_SCORE,
        log_driver="json-file",
        log_options={},
    )


def _isolated_mount(mount: Mount, scratch_names: Mapping[str, str]) -> Mount:
    """Replace a mount by its scratch volume. Without one, real data is only read."""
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
