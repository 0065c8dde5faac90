"""Converts a standalone container's `Binds`, `Mounts`, `Tmpfs` and `Volumes` to mounts, with Docker's errors."""

from __future__ import annotations

import re
from collections.abc import Iterable

from shoal.core.containers.tmpfs import check_tmpfs_options
from shoal.core.containers.validate import MOUNT_TYPES, PROPAGATIONS, check_subpath
from shoal.core.containers.volume import uncovered
from shoal.errors import InvalidArgument
from shoal.language.host_paths import mount_point
from shoal.model.base import replace
from shoal.model.containers.requests import HostConfig
from shoal.model.containers.spec import BindOptions, ImageOptions, Mount, TmpfsOptions, VolumeOptions

_SIZE = re.compile(r"(\d+)([kmg]?)", re.IGNORECASE)
_FACTORS = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
_ACCESS = ("ro", "rw")
# like Docker, accepted without effect: these matter for SELinux or Docker Desktop
_WITHOUT_MEANING = ("z", "Z", "cached", "delegated", "consistent")
_TMPFS_FLAGS = frozenset(
    f"{negation}{flag}"
    for negation in ("", "no")
    for flag in ("exec", "suid", "dev", "atime", "diratime", "relatime", "strictatime")
)


def requested_mounts(host: HostConfig, volumes: Iterable[str]) -> tuple[Mount, ...]:
    """Return all mounts of a container.

    Args:
        host: contains `Binds`, `Mounts` and `Tmpfs`.
        volumes: mount points of anonymous volumes.

    Raises:
        InvalidArgument: an invalid mount, or two with the same target.
    """
    mounts = [_bind(text) for text in host.binds]
    for target in host.tmpfs:
        _check_target(target)
    mounts += [replace(mount, type=mount.type.lower()) for mount in host.mounts]
    mounts += [_tmpfs(target, text) for target, text in host.tmpfs.items()]
    taken: set[str] = set()
    for mount in mounts:
        _check_mount(mount)
        target = mount_point(mount.target)
        if target in taken:
            raise InvalidArgument(f"Duplicate mount point: {mount.target}")
        taken.add(target)
    # another mount on the same target replaces the anonymous volume: `-v name:/data` with an image that declares /data
    bare = [Mount(type="volume", target=target) for target in uncovered(volumes, mounts)]
    for mount in bare:
        _check_mount(mount)
    return (*mounts, *bare)


def _check_mount(mount: Mount) -> None:
    try:
        _check_parts(mount)
        _check_options(mount)
        check_tmpfs_options(mount)
    except InvalidArgument as error:
        raise InvalidArgument(f'invalid mount config for type "{mount.type}": {error.message}') from None


def _check_parts(mount: Mount) -> None:
    if mount.type not in (*MOUNT_TYPES, "image"):
        raise InvalidArgument("mount type unknown")
    if mount.type in ("npipe", "cluster"):
        raise InvalidArgument("not supported on this node: use bind, volume, tmpfs or image")
    if not mount.target:
        raise InvalidArgument("field Target must not be empty (--mount target)")
    _check_target(mount.target)
    if mount.type == "bind":
        if not mount.source:
            raise InvalidArgument("field Source must not be empty (--mount source)")
        if not mount.source.startswith("/"):
            raise InvalidArgument(f"invalid mount path: '{mount.source}' mount path must be absolute")
        propagation = mount.bind_options.propagation if mount.bind_options is not None else ""
        if propagation not in PROPAGATIONS:
            raise InvalidArgument(f"invalid propagation mode: {propagation}")
    elif mount.type == "tmpfs" and mount.source:
        raise InvalidArgument("field Source must not be specified (--mount source)")
    elif mount.type == "volume":
        if mount.source.startswith("/"):
            raise InvalidArgument(f"{mount.source} is a path, not the name of a volume: use type bind")
        check_subpath((mount.volume_options or VolumeOptions()).subpath)
    elif mount.type == "image":
        if not mount.source:
            raise InvalidArgument("field Source must not be empty (--mount source)")
        check_subpath((mount.image_options or ImageOptions()).subpath)


def _check_options(mount: Mount) -> None:
    for kind, options, field in (
        ("bind", mount.bind_options, "BindOptions"),
        ("volume", mount.volume_options, "VolumeOptions"),
        ("tmpfs", mount.tmpfs_options, "TmpfsOptions"),
        ("image", mount.image_options, "ImageOptions"),
    ):
        if options is not None and mount.type != kind:
            raise InvalidArgument(f"field {field} must not be specified (--mount {kind}-…)")
    if not mount.source and mount.volume_options is not None and mount.volume_options.subpath:
        raise InvalidArgument("must not set Subpath when using anonymous volumes (--mount volume-subpath)")


def _check_target(target: str) -> None:
    if target.startswith("/") and mount_point(target) == "/":
        raise InvalidArgument("invalid specification: destination can't be '/'")
    if not target.startswith("/"):
        raise InvalidArgument(f"invalid mount path: '{target}' mount path must be absolute")


def parse_volumes_from(text: str) -> tuple[str, bool]:
    """Parse `CONTAINER` or `CONTAINER:ro` into the name and whether it is read-only. Raises InvalidArgument."""
    name, colon, mode = text.partition(":")
    if not name:
        raise InvalidArgument(f"invalid volumes-from specification: '{text}': use CONTAINER, CONTAINER:ro or :rw")
    # labels matter for SELinux only
    modes = [part for part in mode.split(",") if part not in ("z", "Z")] if colon else []
    if len(modes) > 1 or not set(modes) <= {*_ACCESS}:
        raise InvalidArgument(f"invalid mode: {mode}")
    return name, modes == ["ro"]


def mounts_with(mounts: tuple[Mount, ...], others: Iterable[tuple[Iterable[Mount], bool]]) -> tuple[Mount, ...]:
    """Return a container's mounts together with those of others (`--volumes-from`), each with whether it is read-only.

    On the same target, the last of the other containers wins. Its mount gives way to a requested one, but replaces an
    anonymous volume, which would hide its data.
    """
    taken = {mount_point(mount.target) for mount in mounts if not _is_anonymous(mount)}
    found = {
        mount_point(mount.target): _shared(mount, read_only)
        for each, read_only in others
        for mount in each
        if mount.type in ("volume", "bind") and mount_point(mount.target) not in taken
    }
    kept = (mount for mount in mounts if not (_is_anonymous(mount) and mount_point(mount.target) in found))
    return (*kept, *found.values())


def _shared(mount: Mount, read_only: bool) -> Mount:
    """Return another container's mount for a new one, whose image doesn't fill the volume."""
    options = replace(mount.volume_options or VolumeOptions(), no_copy=True) if mount.type == "volume" else None
    return replace(mount, read_only=mount.read_only or read_only, volume_options=options)


def _is_anonymous(mount: Mount) -> bool:
    return mount.type == "volume" and not mount.source


def _bind(text: str) -> Mount:
    parts = text.split(":")
    if len(parts) == 1:
        return Mount(type="volume", target=text)
    if len(parts) > 3 or not all(parts):
        raise InvalidArgument(f"invalid volume specification: '{text}': use SOURCE:TARGET or SOURCE:TARGET:OPTIONS")
    source, target, *rest = parts
    options = rest[0].split(",") if rest else []
    unknown = [
        option
        for option in options
        if option not in (*_ACCESS, *_WITHOUT_MEANING, *PROPAGATIONS[1:], "nocopy") or options.count(option) > 1
    ]
    if unknown:
        raise InvalidArgument(f"invalid volume specification: '{text}': invalid mode: {unknown[0]}")
    read_only = "ro" in options
    propagation = next((option for option in options if option in PROPAGATIONS), "")
    if propagation and not source.startswith("/"):
        raise InvalidArgument(
            f"invalid volume specification: '{text}': invalid mount config for type \"volume\": field BindOptions must "
            "not be specified (--volume)"
        )
    if source.startswith("/") and "nocopy" in options:
        raise InvalidArgument(f"invalid volume specification: '{text}': invalid mode: nocopy is for volumes only")
    if not source.startswith("/"):
        volume = VolumeOptions(no_copy=True) if "nocopy" in options else None
        return Mount(type="volume", source=source, target=target, read_only=read_only, volume_options=volume)
    # like Docker, -v creates a missing path while --mount doesn't
    bind = BindOptions(propagation=propagation, create_mountpoint=True)
    return Mount(type="bind", source=source, target=target, read_only=read_only, bind_options=bind)


def _tmpfs(target: str, text: str) -> Mount:
    mount, options = Mount(type="tmpfs", target=target), TmpfsOptions()
    for option in text.split(",") if text else ():
        name, equals, value = option.partition("=")
        if option in _ACCESS:
            mount = replace(mount, read_only=option == "ro")
        elif name == "size" and (match := _SIZE.fullmatch(value)):
            options = replace(options, size_bytes=int(match[1]) * _FACTORS[match[2].lower()])
        elif name == "mode" and re.fullmatch(r"[0-7]{1,4}", value):
            options = replace(options, mode=int(value, 8))
        elif name in ("uid", "gid", "nr_inodes") and re.fullmatch(r"\d+[kmg]?", value):
            options = replace(options, options=(*options.options, (name, value)))
        elif option and option in (*_TMPFS_FLAGS, *PROPAGATIONS) and not equals:
            options = replace(options, options=(*options.options, (option,)))
        else:
            raise InvalidArgument(f'--tmpfs {target}: invalid tmpfs option "{option}"')
    return replace(mount, tmpfs_options=options)
