"""Devices of the Container Device Interface (CDI), such as GPUs. Blocking.

Vendors' tools write files to the node that describe what a container needs to use a device: device nodes,
mounts, variables and hooks. See https://github.com/cncf-tags/container-device-interface.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
import structlog

from shoal.engine.runtime.devices import DeviceNode, host_device
from shoal.errors import InvalidArgument
from shoal.model.base import replace

_SUFFIXES = frozenset({".json", ".yaml", ".yml"})
# vendors in the order in which a request for any GPU tries them
_VENDORS = ("nvidia.com", "amd.com")
_log = structlog.get_logger(__name__)


class _Part(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A part of a CDI file. Unknown fields are of no interest."""


class CDIDeviceNode(_Part, frozen=True):
    """A device node; what is missing is taken from the host's."""

    path: str
    host_path: str = ""
    type: str = ""
    major: int = 0
    minor: int = 0
    file_mode: int | None = None
    permissions: str = "rwm"
    uid: int = 0
    gid: int = 0


class CDIMount(_Part, frozen=True):
    """A mount."""

    host_path: str
    container_path: str
    options: tuple[str, ...] = ()
    type: str = ""


class CDIHook(_Part, frozen=True):
    """A program that the OCI runtime runs at some point of a container's life."""

    hook_name: Literal["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"]
    path: str
    args: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    timeout: int | None = None


class ContainerEdits(_Part, frozen=True):
    """What a container needs to use a device."""

    env: tuple[str, ...] = ()
    device_nodes: tuple[CDIDeviceNode, ...] = ()
    net_devices: tuple[dict[str, str], ...] = ()
    hooks: tuple[CDIHook, ...] = ()
    mounts: tuple[CDIMount, ...] = ()
    intel_rdt: dict[str, Any] | None = None
    additional_gids: tuple[int, ...] = ()


class _CDIDevice(_Part, frozen=True):
    name: str
    container_edits: ContainerEdits = ContainerEdits()


class _CDIFile(_Part, frozen=True):
    kind: str
    devices: tuple[_CDIDevice, ...] = ()
    container_edits: ContainerEdits = ContainerEdits()


class NamedDevices(msgspec.Struct, frozen=True):
    """The requested devices: their nodes, and all further edits."""

    nodes: tuple[DeviceNode, ...] = ()
    edits: tuple[ContainerEdits, ...] = ()


def device_names(directories: Sequence[str]) -> tuple[str, ...]:
    """Return the complete names of all devices."""
    return tuple(sorted(_read(directories)))


def find_named_devices(names: Sequence[str], directories: Sequence[str]) -> NamedDevices:
    """Return what a container needs for these devices. Raises InvalidArgument if the node lacks one."""
    if not names:
        return NamedDevices()
    known = _read(directories)
    found = [known[_complete(name, known, directories)] for name in names]
    # what all devices of a file have in common is needed once
    files = {id(file): file for file, _ in found}
    edits = (*(file.container_edits for file in files.values()), *(device.container_edits for _, device in found))
    nodes = {node.path: _node(node) for each in edits for node in each.device_nodes}
    return NamedDevices(tuple(nodes.values()), edits)


def _read(directories: Sequence[str]) -> dict[str, tuple[_CDIFile, _CDIDevice]]:
    """Return all devices by name. One in a later directory replaces one of the same name in an earlier directory."""
    return {f"{file.kind}={device.name}": (file, device) for file in _files(directories) for device in file.devices}


def _files(directories: Sequence[str]) -> Iterator[_CDIFile]:
    for directory in map(Path, directories):
        paths = sorted(directory.iterdir()) if directory.is_dir() else []
        for path in paths:
            # few nodes have such files, and importing the module takes memory
            import yaml

            if path.suffix not in _SUFFIXES:
                continue
            try:
                yield msgspec.convert(_parse(path.read_text(), yaml.safe_load), _CDIFile)
            except (OSError, ValueError, yaml.YAMLError) as error:
                _log.warning("CDI file is ignored", path=str(path), reason=str(error))


def _parse(text: str, load_yaml: Callable[[str], Any]) -> Any:
    """Parse JSON or YAML. JSON that is indented with tabs is no YAML, and a file's name doesn't tell which it is."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return load_yaml(text)


def _no_gpu(directories: Sequence[str]) -> str:
    reason = 'could not select device driver "" with capabilities: [[gpu]]: '
    if not directories:
        return f"{reason}CDI is turned off in the settings of this daemon"
    return (
        f"{reason}no file in {' or '.join(directories)} describes a GPU; for one from NVIDIA, install the "
        f"NVIDIA Container Toolkit and run: nvidia-ctk cdi generate --output={directories[0]}/nvidia.yaml"
    )


def _complete(name: str, known: Collection[str], directories: Sequence[str]) -> str:
    """Return the complete name of a device. Raises InvalidArgument if there is none."""
    candidates = (name, *(f"{vendor}/{name}" for vendor in _VENDORS))
    found = next((each for each in candidates if each in known), None)
    if found is not None:
        return found
    if "/" not in name and not known:
        raise InvalidArgument(_no_gpu(directories))
    there = ", ".join(sorted(known)) or "none"
    raise InvalidArgument(f"CDI device injection failed: unresolvable CDI devices {name}: this node has {there}")


def _node(node: CDIDeviceNode) -> DeviceNode:
    mode = 0o666 if node.file_mode is None else node.file_mode
    if node.type and node.major:
        return DeviceNode(
            path=node.path, kind=node.type, major=node.major, minor=node.minor, mode=mode, uid=node.uid, gid=node.gid,
            permissions=node.permissions,
        )  # fmt: skip
    found = host_device(Path(node.host_path or node.path), node.path, node.permissions)
    return replace(found, mode=mode, uid=node.uid, gid=node.gid)
