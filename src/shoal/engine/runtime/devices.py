"""Host devices for a container, looked up at each start. Blocking."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.containers.container import ContainerConfig, Device

HOST_DEVICES = Path("/dev")
# created by runc itself, or on a filesystem of their own in the container
_NOT_GIVEN = frozenset({"pts", "shm", "fd", "mqueue", "console", "ptmx", ".lxc", ".lxd-mounts", ".udev"})
_NOT_FOUND = "error gathering device information while adding custom device"


class DeviceNode(Struct):
    """A device as the container sees it. `kind` is c or b."""

    path: str
    kind: str
    major: int
    minor: int
    mode: int
    uid: int
    gid: int
    permissions: str = "rwm"


def find_devices(config: ContainerConfig) -> tuple[DeviceNode, ...]:
    """Return a container's devices; a privileged container gets all of the host's. Raises InvalidArgument."""
    found = {node.path: node for node in _all_devices(HOST_DEVICES)} if config.privileged else {}
    for device in config.devices:
        found |= {node.path: node for node in _asked(device)}
    return tuple(found.values())


def _asked(device: Device) -> Iterator[DeviceNode]:
    """Yield a device, or all devices in a directory."""
    source = Path(device.source)
    try:
        if source.is_dir():
            target = device.target.rstrip("/")
            found = [_node(path, f"{target}/{path.name}", device.permissions) for path in sorted(source.iterdir())]
            yield from (each for each in found if each is not None)
            if any(found):
                return
    except OSError as error:
        raise InvalidArgument(f'{_NOT_FOUND} "{device.source}": {error.strerror}') from None
    yield host_device(source, device.target, device.permissions)


def host_device(source: Path, target: str, permissions: str) -> DeviceNode:
    """Return a device of the host as the container sees it. Raises InvalidArgument."""
    try:
        node = _node(source, target, permissions)
    except OSError as error:
        raise InvalidArgument(f'{_NOT_FOUND} "{source}": {error.strerror}') from None
    if node is None:
        raise InvalidArgument(f'{_NOT_FOUND} "{source}": not a device node')
    return node


def _all_devices(directory: Path) -> Iterator[DeviceNode]:
    for path in sorted(directory.iterdir()):
        if path.name in _NOT_GIVEN:
            continue
        try:
            if path.is_dir() and not path.is_symlink():
                yield from _all_devices(path)
            elif (node := _node(path, str(path), "rwm")) is not None:
                yield node
        except OSError:
            continue  # removed in the meantime


def _node(path: Path, target: str, permissions: str) -> DeviceNode | None:
    status = path.stat()
    if not (stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)):
        return None
    return DeviceNode(
        path=target,
        kind="c" if stat.S_ISCHR(status.st_mode) else "b",
        major=os.major(status.st_rdev),
        minor=os.minor(status.st_rdev),
        mode=stat.S_IMODE(status.st_mode),
        uid=status.st_uid,
        gid=status.st_gid,
        permissions=permissions,
    )


def device_rules(nodes: tuple[DeviceNode, ...]) -> list[dict[str, Any]]:
    """Return the rules that allow the devices in the devices cgroup."""
    return [
        {"allow": True, "type": node.kind, "major": node.major, "minor": node.minor, "access": node.permissions}
        for node in nodes
    ]


def parse_device_rule(text: str) -> dict[str, Any]:
    """Convert a rule such as `c 10:* rwm` to the form of the OCI spec."""
    kind, numbers, access = text.split()
    rule: dict[str, Any] = {"allow": True, "type": kind, "access": access}
    for name, number in zip(("major", "minor"), numbers.split(":"), strict=True):
        if number != "*":
            rule[name] = int(number)
    return rule


def device_entries(nodes: tuple[DeviceNode, ...]) -> list[dict[str, Any]]:
    """Return the devices in the form of the OCI spec."""
    return [
        {
            "path": node.path,
            "type": node.kind,
            "major": node.major,
            "minor": node.minor,
            "fileMode": node.mode,
            "uid": node.uid,
            "gid": node.gid,
        }
        for node in nodes
    ]
