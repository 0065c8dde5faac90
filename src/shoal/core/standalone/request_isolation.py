"""What a standalone container shares with the node and with other containers, and its limits for disks."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable

from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, DeviceRate, DiskLimits
from shoal.model.containers.requests import ContainerRequest, HostConfig, ThrottleDevice
from shoal.model.containers.standalone import CONTAINER_PREFIX, HOST

IPC_MODES = ("", "private", "shareable", "none", HOST)
CGROUP_NAMESPACES = ("", "private", HOST)
LEAST_WEIGHT, MAX_WEIGHT = 10, 1000
_DEVICE_RULE = re.compile(r"[acb] (\d+|\*):(\d+|\*) [rwm]{1,3}")


def with_isolation(config: ContainerConfig, request: ContainerRequest) -> ContainerConfig:
    """Return a container's configuration with its namespaces, cgroup and disk limits. Raises InvalidArgument."""
    host = request.host_config
    _check(host)
    size = host.console_size
    joins = host.ipc_mode if host.ipc_mode.startswith(CONTAINER_PREFIX) else ""
    return replace(
        config,
        cgroup_parent=posixpath.normpath(f"/{host.cgroup_parent.lstrip('/')}") if host.cgroup_parent else "",
        cgroup_namespace=host.cgroupns_mode,
        device_rules=host.device_cgroup_rules,
        masked_paths=host.masked_paths,
        readonly_paths=host.readonly_paths,
        annotations=host.annotations,
        console_size=(size[0], size[1]) if request.tty and len(size) == 2 and all(size) else None,
        ipc_mode="" if joins or host.ipc_mode == HOST else host.ipc_mode,
        allows_oom_kill=not host.oom_kill_disable,
        disk_limits=disk_limits(host, DiskLimits()),
        standalone_config=replace(config.standalone, ipc_mode=joins),
    )


def _check(host: HostConfig) -> None:
    joins = host.ipc_mode.startswith(CONTAINER_PREFIX) and host.ipc_mode != CONTAINER_PREFIX
    if host.ipc_mode not in IPC_MODES and not joins:
        raise InvalidArgument(f"invalid IPC mode: {host.ipc_mode}")
    if host.cgroupns_mode not in CGROUP_NAMESPACES:
        raise InvalidArgument(f"invalid cgroup namespace mode: {host.cgroupns_mode}")
    for rule in host.device_cgroup_rules:
        if not _DEVICE_RULE.fullmatch(rule):
            raise InvalidArgument(f"invalid device cgroup rule format: '{rule}'")
    if "" in host.annotations:
        raise InvalidArgument(
            "invalid Annotations: the empty string is not permitted as an annotation key (--annotation)"
        )


def disk_limits(host: HostConfig, before: DiskLimits) -> DiskLimits:
    """Return `before` with the requested limits applied; None changes nothing, an empty list removes limits.

    Raises InvalidArgument.
    """
    if host.blkio_weight and not LEAST_WEIGHT <= host.blkio_weight <= MAX_WEIGHT:
        raise InvalidArgument(f"Range of blkio weight is from {LEAST_WEIGHT} to {MAX_WEIGHT}")
    weights = host.blkio_weight_device
    return DiskLimits(
        weight=host.blkio_weight or before.weight,
        weights=before.weights
        if weights is None
        else tuple(DeviceRate(path=each.path, rate=each.weight) for each in weights),
        read_bytes=_rates(host.blkio_device_read_bps, before.read_bytes),
        write_bytes=_rates(host.blkio_device_write_bps, before.write_bytes),
        read_operations=_rates(host.blkio_device_read_iops, before.read_operations),
        write_operations=_rates(host.blkio_device_write_iops, before.write_operations),
    )


def _rates(requested: Iterable[ThrottleDevice] | None, before: tuple[DeviceRate, ...]) -> tuple[DeviceRate, ...]:
    return before if requested is None else tuple(DeviceRate(path=each.path, rate=each.rate) for each in requested)
