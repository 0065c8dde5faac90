"""Settings of dockerd that need nothing here. Copied flags and `daemon.json` files may contain them.

Most describe what Shoal does anyway, or parts that it doesn't have. Where a user would expect an effect, a notice goes
to the log. What would be dangerous to ignore is refused, with the remedy.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import click
import msgspec

from shoal.core.networks.bridge_options import TRUE
from shoal.errors import InvalidArgument, Unimplemented

Command = TypeVar("Command", bound=Callable[..., object])

# mounted if the kernel enforces SELinux policies
SELINUX = Path("/sys/fs/selinux")
STORAGE_DRIVERS = ("overlay2", "overlayfs")
OTHER_STORAGE_DRIVERS = ("aufs", "btrfs", "devicemapper", "fuse-overlayfs", "overlay", "vfs", "zfs")
# storage options that limit the size of a container's filesystem
_SIZE_LIMITS = ("overlay2.size", "size", "dm.basesize", "zfs.size")
# a flag that can also be given as --flag=false, as with dockerd
SWITCH: dict[str, Any] = {"type": bool, "is_flag": False, "flag_value": True}


class Fixed(NamedTuple):
    """A setting that changes nothing.

    Attributes:
        type: of its value in the file: bool, int, str, list or dict.
        flags: if they aren't named like the key; empty: there is none.
        accepted: the only values that can be accepted; None: any.
        reason: why others can't be, and what to do instead.
        notice: for the log if the setting is given, and isn't empty, 0 or false.
    """

    type: type
    flags: tuple[str, ...] | None = None
    accepted: tuple[object, ...] | None = None
    reason: str = ""
    notice: str = ""


def _off(reason: str, flags: tuple[str, ...] | None = None) -> Fixed:
    return Fixed(bool, flags, (False,), reason)


FIXED: dict[str, Fixed] = {
    "userland-proxy": Fixed(bool),
    "userland-proxy-path": Fixed(str),
    "ip6tables": Fixed(bool),
    "ip-forward-no-drop": Fixed(bool),
    "firewall-backend": Fixed(str, None, ("", "iptables", "nftables"), 'use "iptables" or "nftables"'),
    "network-control-plane-mtu": Fixed(int),
    "network-diagnostic-port": Fixed(int, notice="there is no diagnostic server: use shoal doctor"),
    # containers always survive the daemon
    "live-restore": Fixed(bool),
    "shutdown-timeout": Fixed(
        int, notice="containers outlive the daemon; when the machine shuts down, each has its own stop timeout"
    ),
    "restart": Fixed(bool, ("-r", "--restart"), notice="use restart policies of containers instead"),
    "experimental": Fixed(bool),
    "raw-logs": Fixed(bool),
    "min-api-version": Fixed(str, ()),
    "deprecated-key-path": Fixed(str, ()),
    "allow-nondistributable-artifacts": Fixed(list, ()),
    "builder": Fixed(dict, (), notice="the BuildKit that builds images decides about its cache"),
    "storage-driver": Fixed(str, ("-s", "--storage-driver")),
    "storage-opts": Fixed(list, ("--storage-opt",)),
    "exec-opts": Fixed(list, ("--exec-opt",)),
    "containerd": Fixed(str),
    "containerd-namespace": Fixed(str),
    "containerd-plugin-namespace": Fixed(str, ("--containerd-plugins-namespace",)),
    "cri-containerd": _off("there is no containerd here: install one for Kubernetes"),
    "nri-opts": Fixed(dict, ("--nri-opts",)),
    # what real-time containers need is reserved when they start
    "cpu-rt-period": Fixed(int),
    "cpu-rt-runtime": Fixed(int),
    "selinux-enabled": Fixed(bool, notice="this host doesn't have SELinux"),
    "userns-remap": Fixed(str, None, ("",), "user namespaces are not supported"),
    "rootless": _off("the daemon needs root"),
    "authorization-plugins": Fixed(
        list,
        ("--authorization-plugin",),
        ([],),
        "nobody would check requests: restrict access to sockets with --group, and to tcp:// hosts with --tlsverify",
    ),
}


def check_fixed(key: str, value: object) -> str:
    """Accept a setting that changes nothing; return a notice for the log, or an empty string.

    Raises:
        InvalidArgument: no such value.
        Unimplemented: a value that can't be ignored.
        msgspec.ValidationError: a value of the wrong type.
    """
    setting = FIXED[key]
    msgspec.convert(value, setting.type)
    if setting.accepted is not None and value not in setting.accepted:
        raise Unimplemented(_refusal(key, value, setting.reason))
    if not value:
        return ""
    notice = _CHECKS[key](value) if key in _CHECKS else setting.notice
    return f"{key}: has no effect: {notice}" if notice else ""


def _refusal(key: str, value: object, reason: str) -> str:
    return f"{key}: {msgspec.json.encode(value).decode()} is not supported; omit it: {reason}"


def _check_storage_driver(value: Any) -> str:
    if value in STORAGE_DRIVERS:
        return ""
    if value not in OTHER_STORAGE_DRIVERS:
        raise InvalidArgument(f'storage-driver: unknown driver "{value}": omit it, or use overlay2')
    return "images are always stored for the kernel's overlay filesystem"


def _check_storage_options(value: Any) -> str:
    for option in map(str, value):
        if option.partition("=")[0].strip().lower() in _SIZE_LIMITS:
            raise Unimplemented(
                _refusal("storage-opts", value, "the size of a container's filesystem can't be limited")
            )
    return "images are always stored for the kernel's overlay filesystem"


def _check_runtime_options(value: Any) -> str:
    for option in map(str, value):
        name, equals, driver = (part.strip() for part in option.partition("="))
        if not (name and equals and driver):
            raise InvalidArgument(f"exec-opts: invalid exec-opt ({option}): must be formatted 'opt=value'")
        if name.lower() != "native.cgroupdriver":
            raise InvalidArgument(f"exec-opts: invalid exec-opt ({option}): unknown option: '{name}'")
        if driver not in ("cgroupfs", "systemd"):
            raise InvalidArgument(f'exec-opts: {option}: use "cgroupfs" or "systemd"')
    return ""


def _check_selinux(value: Any) -> str:
    if SELINUX.is_dir() and any(SELINUX.iterdir()):
        raise Unimplemented(_refusal("selinux-enabled", value, "containers run without SELinux labels"))
    return FIXED["selinux-enabled"].notice


def _check_node_resources(value: Any) -> str:
    if str(value.get("enable", False)).lower() in TRUE:
        raise Unimplemented(_refusal("nri-opts", value, "there is no interface for plugins of this kind"))
    return ""


_CHECKS: dict[str, Callable[[Any], str]] = {
    "storage-driver": _check_storage_driver,
    "storage-opts": _check_storage_options,
    "exec-opts": _check_runtime_options,
    "selinux-enabled": _check_selinux,
    "nri-opts": _check_node_resources,
}


def fixed_flags(command: Command) -> Command:
    """Add the flags of these settings to the daemon's command. `--help` doesn't list them."""
    for key, setting in FIXED.items():
        flags = (f"--{key}",) if setting.flags is None else setting.flags
        if flags:
            command = click.option(*flags, _parameter(key), hidden=True, **_OPTIONS[setting.type])(command)
    return command


_OPTIONS: dict[type, dict[str, Any]] = {
    bool: SWITCH,
    int: {"type": int},
    str: {},
    list: {"multiple": True},
    dict: {"multiple": True},
}


def _parameter(key: str) -> str:
    return key.replace("-", "_")


def pop_fixed_flags(flags: dict[str, object]) -> tuple[str, ...]:
    """Remove the flags that `fixed_flags` adds, and return notices for the log.

    Raises InvalidArgument or Unimplemented.
    """
    notices = []
    for key, setting in FIXED.items():
        value = flags.pop(_parameter(key), None)
        if value is None or value == ():
            continue
        if setting.type is list:
            value = list(msgspec.convert(value, tuple[str, ...]))
        elif setting.type is dict:
            value = _pairs(msgspec.convert(value, tuple[str, ...]))
        notices.append(check_fixed(key, value))
    return tuple(filter(None, notices))


def _pairs(texts: tuple[str, ...]) -> Mapping[str, str]:
    """Parse `name=value,name=value`."""
    words = (word.partition("=") for text in texts for word in text.split(","))
    return {name: value for name, _, value in words}
