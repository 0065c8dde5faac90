"""Adds the mount of a kept anonymous volume to a spec, and takes it out again (docs/adr/0024)."""

from __future__ import annotations

from shoal.language.host_paths import mount_point
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec, Keeping, Mount, VolumeOptions
from shoal.model.specs import ServiceSpec


def kept_mounts(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in _mounts(spec) if mount.kept is not None]


def is_unnamed(mount: Mount) -> bool:
    """Whether a mount is a kept volume that its file doesn't name."""
    return mount.kept is not None and not mount.kept.is_named


def mount_at(spec: ServiceSpec, target: str) -> Mount | None:
    return next((mount for mount in _mounts(spec) if mount_point(mount.target) == mount_point(target)), None)


def container_as_written(container: ContainerSpec) -> ContainerSpec:
    """Return a container's spec as its client has sent it."""
    if all(mount.kept is None for mount in container.mounts):
        return container
    return replace(container, mounts=tuple(filter(None, map(mount_as_written, container.mounts))))


def mount_as_written(mount: Mount) -> Mount | None:
    """Return None for a volume of the image."""
    keeping = mount.kept
    if keeping is None or keeping.is_named:
        return replace(mount, kept=None)
    return replace(mount, source="", volume_options=keeping.options, kept=None) if keeping.is_declared else None


def as_written(spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None or not kept_mounts(spec):
        return spec
    return _with_mounts(spec, container_as_written(container).mounts)


def with_kept_volume(spec: ServiceSpec, target: str, name: str, slot: int, former_name: str = "") -> ServiceSpec:
    """Return a spec that mounts a volume at a path, unless its client has asked for other storage there."""
    written = mount_at(as_written(spec), target)
    if written is not None and not is_left_open(written):
        return spec
    mount = written or Mount(type="volume", target=mount_point(target))
    options = mount.volume_options or VolumeOptions()
    if stack := spec.labels.get(NAMESPACE_LABEL):
        options = replace(options, labels={**options.labels, NAMESPACE_LABEL: stack})
    keeping = Keeping(is_declared=written is not None, options=mount.volume_options, slot=slot, former_name=former_name)
    return _with_mount(spec, replace(mount, source=name, volume_options=options, kept=keeping))


def with_former_name(spec: ServiceSpec, named: Mount, former_name: str) -> ServiceSpec:
    """Return a spec in which a named volume takes over the files of a kept one."""
    return _with_mount(spec, replace(named, kept=Keeping(is_declared=True, is_named=True, former_name=former_name)))


def is_left_open(mount: Mount) -> bool:
    """Whether a mount asks for an anonymous volume on the node's own disk."""
    return not mount.source and is_plain_volume(mount)


def is_plain_volume(mount: Mount) -> bool:
    options = mount.volume_options or VolumeOptions()
    driver = options.driver_config
    is_local = driver is None or (driver.name in ("", "local") and not driver.options)
    return mount.type == "volume" and is_local and not options.subpath and not mount.read_only


def _with_mount(spec: ServiceSpec, new: Mount) -> ServiceSpec:
    """The mounts of the image come last and in order, so that the same volumes always make the same spec."""
    by_target = {mount_point(mount.target): mount for mount in (*_mounts(spec), new)}

    def position(mount: Mount) -> str:
        is_of_image = mount.kept is not None and not mount.kept.is_declared
        return mount.target if is_of_image else ""

    return _with_mounts(spec, tuple(sorted(by_target.values(), key=position)))


def _mounts(spec: ServiceSpec) -> tuple[Mount, ...]:
    container = spec.task_template.container_spec
    return container.mounts if container is not None else ()


def _with_mounts(spec: ServiceSpec, mounts: tuple[Mount, ...]) -> ServiceSpec:
    container = replace(spec.task_template.container_spec or ContainerSpec(), mounts=mounts)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
