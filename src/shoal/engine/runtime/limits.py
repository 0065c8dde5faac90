"""Resource limits of a container, in its OCI spec and for `runc update` while it is running."""

from __future__ import annotations

import contextlib
import subprocess
from math import ceil
from pathlib import Path
from typing import Any

from shoal.core.containers.processors import REALTIME_PERIOD_MICROSECONDS, numbers_of_set
from shoal.engine.runtime.disk_limits import disk_limits_of
from shoal.engine.runtime.host import Host
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.rootless import SUDO_REMEDY, is_rootless
from shoal.lib.units import NANO_CPUS_PER_CPU
from shoal.model.containers.container import ContainerConfig

RUNC_SECONDS = 30.0
LEAST_MEMORY_BYTES = 6 << 20
CPU_PERIOD_MICROSECONDS = 100_000
LEAST_QUOTA_MICROSECONDS = 1_000
_REALTIME_PERIOD, _REALTIME_RUNTIME = "cpu.rt_period_us", "cpu.rt_runtime_us"


def check_limits(config: ContainerConfig, host: Host) -> None:
    """Reject limits that this host can't enforce. Raises InvalidArgument."""
    if is_rootless() and (limits := limits_of(config, host)):
        raise InvalidArgument(f"a lab without root can't limit {' or '.join(limits)}: omit the limit, or {SUDO_REMEDY}")
    if 0 < config.memory_bytes < LEAST_MEMORY_BYTES:
        raise InvalidArgument("Minimum memory limit allowed is 6MB")
    if config.nano_cpus < 0 or config.nano_cpus > host.cpu_count * NANO_CPUS_PER_CPU:
        raise InvalidArgument(
            f"range of CPUs is from 0.01 to {host.cpu_count}.00, as there are only {host.cpu_count} CPUs available"
        )
    if config.pids_limit < 0 or config.memory_bytes < 0:
        raise InvalidArgument("limits of memory and pids must not be negative: use 0 for no limit")
    if (config.more_limits.realtime_runtime or config.more_limits.realtime_period) and not host.realtime_cgroups:
        raise InvalidArgument(
            "Your kernel does not support CPU real-time scheduler in control groups: omit --cpu-rt-runtime and "
            "--cpu-rt-period"
        )
    requested = config.more_limits.cpuset_cpus
    if requested and numbers_of_set(requested) - set(range(host.cpu_count)):
        raise InvalidArgument(
            f"Requested CPUs are not available - requested {requested}, available: 0-{host.cpu_count - 1}"
        )
    requested = config.more_limits.cpuset_mems
    if requested and numbers_of_set(requested) - numbers_of_set(host.memory_nodes):
        raise InvalidArgument(
            f"Requested memory nodes are not available - requested {requested}, available: {host.memory_nodes}"
        )


def limits_of(config: ContainerConfig, host: Host) -> dict[str, Any]:
    """Return the limits for the OCI spec, without memory limits if the kernel doesn't support them."""
    more = config.more_limits
    memory: dict[str, Any] = {"limit": config.memory_bytes} if config.memory_bytes else {}
    if swap := _swap_bytes(config, host):
        memory["swap"] = swap
    if more.memory_reservation_bytes:
        memory["reservation"] = more.memory_reservation_bytes
    if more.memory_swappiness is not None and not host.cgroup_v2:
        memory["swappiness"] = more.memory_swappiness
    period, quota = _processor_time(config)
    if not config.allows_oom_kill and not host.cgroup_v2:
        memory["disableOOMKiller"] = True
    cpu = {
        "quota": quota,
        "period": period,
        "shares": more.cpu_shares,
        "cpus": more.cpuset_cpus,
        "mems": more.cpuset_mems,
        "realtimePeriod": more.realtime_period,
        "realtimeRuntime": more.realtime_runtime,
    }
    if not host.limits_memory:
        memory = {}
    parts = {
        "memory": memory,
        "cpu": _set(cpu),
        "pids": _set({"limit": config.pids_limit}),
        "blockIO": disk_limits_of(config.disk_limits, host),
    }
    return _set(parts)


def _set(values: dict[str, Any]) -> dict[str, Any]:
    """Return the values that aren't empty."""
    return {name: value for name, value in values.items() if value}


def _swap_bytes(config: ContainerConfig, host: Host) -> int:
    """Return the limit of memory plus swap: by default twice the memory, as in Docker; 0 for none."""
    if not host.limits_swap or not config.memory_bytes:
        return 0
    return config.more_limits.memory_swap_bytes or 2 * config.memory_bytes


def _processor_time(config: ContainerConfig) -> tuple[int, int]:
    """Return the CPU quota as (period, runtime per period) in microseconds; 0 for no limit."""
    if config.nano_cpus:
        quota = config.nano_cpus * CPU_PERIOD_MICROSECONDS // NANO_CPUS_PER_CPU
        return CPU_PERIOD_MICROSECONDS, max(quota, LEAST_QUOTA_MICROSECONDS)
    return config.more_limits.cpu_period, config.more_limits.cpu_quota


def share_realtime(config: ContainerConfig, host: Host, parent: str) -> None:
    """Give the parent of a container's cgroup as much real-time as its children ask for together.

    The kernel gives new groups none, and refuses a child more than its parent has. Blocking.

    Raises ShoalError if this node has no more.
    """
    more = config.more_limits
    if not more.realtime_runtime:
        return
    directory = Path(host.realtime_cgroups + parent)
    directory.mkdir(exist_ok=True)
    parts = [more.realtime_runtime / (more.realtime_period or REALTIME_PERIOD_MICROSECONDS)]
    for child in directory.glob(f"*/{_REALTIME_RUNTIME}"):
        with contextlib.suppress(OSError):
            parts.append(int(child.read_text()) / int((child.parent / _REALTIME_PERIOD).read_text()))
    try:
        (directory / _REALTIME_PERIOD).write_text(str(REALTIME_PERIOD_MICROSECONDS))
        (directory / _REALTIME_RUNTIME).write_text(str(ceil(sum(parts) * REALTIME_PERIOD_MICROSECONDS)))
    except OSError as error:
        raise ShoalError(
            f"--cpu-rt-runtime: this node can't reserve {sum(parts):.0%} of its processors for real-time: "
            f"{error.strerror}"
        ) from None


def limit_arguments(before: ContainerConfig, after: ContainerConfig, host: Host) -> list[str]:
    """Return the arguments for `runc update` that change one config's limits to another's; empty if they are equal."""
    arguments: list[str] = []
    swap = _swap_bytes(after, host)
    if host.limits_memory and (after.memory_bytes, swap) != (before.memory_bytes, _swap_bytes(before, host)):
        arguments += ["--memory", str(after.memory_bytes or -1)]
        if host.limits_swap:
            arguments += ["--memory-swap", str(swap or -1)]
    if _processor_time(after) != _processor_time(before):
        period, quota = _processor_time(after)
        arguments += ["--cpu-period", str(period or CPU_PERIOD_MICROSECONDS), "--cpu-quota", str(quota or -1)]
    if after.pids_limit != before.pids_limit:
        arguments += ["--pids-limit", str(after.pids_limit or -1)]
    if host.weighs_disks and after.disk_limits.weight != before.disk_limits.weight:
        arguments += ["--blkio-weight", str(after.disk_limits.weight)]
    old, new = before.more_limits, after.more_limits
    for flag, was, is_now in (
        ("--cpu-share", old.cpu_shares, new.cpu_shares),
        ("--cpuset-cpus", old.cpuset_cpus, new.cpuset_cpus),
        ("--cpuset-mems", old.cpuset_mems, new.cpuset_mems),
        ("--cpu-rt-period", old.realtime_period, new.realtime_period),
        ("--cpu-rt-runtime", old.realtime_runtime, new.realtime_runtime),
        ("--memory-reservation", old.memory_reservation_bytes, new.memory_reservation_bytes),
    ):
        if was != is_now and (host.limits_memory or flag != "--memory-reservation"):
            arguments += [flag, str(is_now)]
    return arguments


def apply_limits(runtime: tuple[str, ...], runc_root: Path, container_id: str, arguments: list[str]) -> None:
    """Change the limits of a running container. Blocking. Raises InvalidArgument with the runtime's reason."""
    command = [*runtime, "--root", str(runc_root), "update", *arguments, container_id]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=RUNC_SECONDS)
    if done.returncode:
        lines = done.stderr.strip().splitlines() or [f"{runtime[0]} update exited with code {done.returncode}"]
        raise InvalidArgument(f"cannot update container {container_id}: {lines[-1]}")
