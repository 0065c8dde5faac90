"""Limits for a container's access to disks: in its OCI spec, and in the cgroup of a running container.

runc can't change the limits of single devices, so those are written to the kernel's files. Blocking.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from shoal.engine.runtime.host import Host
from shoal.errors import InvalidArgument
from shoal.model.containers.container import DeviceRate, DiskLimits

# field of DiskLimits: name in the OCI spec, file with cgroup v1, key in io.max with cgroup v2
_RATES = {
    "read_bytes": ("throttleReadBpsDevice", "blkio.throttle.read_bps_device", "rbps"),
    "write_bytes": ("throttleWriteBpsDevice", "blkio.throttle.write_bps_device", "wbps"),
    "read_operations": ("throttleReadIOPSDevice", "blkio.throttle.read_iops_device", "riops"),
    "write_operations": ("throttleWriteIOPSDevice", "blkio.throttle.write_iops_device", "wiops"),
}


def disk_limits_of(limits: DiskLimits, host: Host) -> dict[str, Any]:
    """Return the limits for the OCI spec, without weights if the kernel has none.

    Raises InvalidArgument if a device does not exist.
    """
    found: dict[str, Any] = {}
    if host.weighs_disks:
        found = {"weight": limits.weight, "weightDevice": _entries(limits.weights, "weight")}
    for field, (name, _, _) in _RATES.items():
        found[name] = _entries(getattr(limits, field), "rate")
    return {name: value for name, value in found.items() if value}


def _entries(rates: tuple[DeviceRate, ...], name: str) -> list[dict[str, int]]:
    numbers = [(_device(each.path), each.rate) for each in rates]
    return [{"major": major, "minor": minor, name: rate} for (major, minor), rate in numbers]


def _device(path: str) -> tuple[int, int]:
    try:
        device = Path(path).stat().st_rdev
    except OSError as error:
        raise InvalidArgument(f"stat {path}: {(error.strerror or str(error)).lower()}") from None
    return os.major(device), os.minor(device)


def changed_files(before: DiskLimits, after: DiskLimits, host: Host) -> Iterator[tuple[str, str]]:
    """Yield the name of a cgroup file and what to write there, for each device whose rates differ."""
    for field, (_, file, key) in _RATES.items():
        old, new = getattr(before, field), getattr(after, field)
        rates = dict.fromkeys((each.path for each in old), 0) | {each.path: each.rate for each in new}
        for path, rate in rates.items() if old != new else ():
            major, minor = _device(path)
            yield (
                ("io.max", f"{major}:{minor} {key}={rate or 'max'}")
                if host.cgroup_v2
                else (file, f"{major}:{minor} {rate}")
            )


def apply_disk_limits(before: DiskLimits, after: DiskLimits, host: Host, cgroup: str) -> None:
    """Change the rates of a running container's devices. Raises InvalidArgument with the kernel's reason."""
    root = next((mount for mount in host.cgroup_mounts if host.cgroup_v2 or mount.endswith("/blkio")), "")
    for name, text in changed_files(before, after, host):
        try:
            Path(f"{root}{cgroup}/{name}").write_text(text)
        except OSError as error:
            raise InvalidArgument(f"cannot limit access to device {text.split()[0]}: {error.strerror}") from None
