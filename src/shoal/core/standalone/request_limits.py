"""Limits of a standalone container other than memory, CPUs and processes. The node's support is checked elsewhere."""

from __future__ import annotations

import re

from shoal.core.containers.processors import REALTIME_PERIOD_MICROSECONDS
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.container import MoreLimits
from shoal.model.containers.requests import HostConfig

LEAST_RESERVATION_BYTES = 6 << 20
MAX_SWAPPINESS = 100
LEAST_TIME_MICROSECONDS, MAX_PERIOD_MICROSECONDS = 1_000, 1_000_000
_SET = re.compile(r"\d{1,4}(-\d{1,4})?(,\d{1,4}(-\d{1,4})?)*")


def more_limits(host: HostConfig, before: MoreLimits, memory_bytes: int) -> MoreLimits:
    """Return `before` with the requested limits applied; zero and empty values change nothing.

    `memory_bytes` is the resulting memory limit. Raises InvalidArgument.
    """
    limits = replace(
        before,
        memory_swap_bytes=host.memory_swap or before.memory_swap_bytes,
        memory_reservation_bytes=host.memory_reservation or before.memory_reservation_bytes,
        memory_swappiness=before.memory_swappiness if host.memory_swappiness in (None, -1) else host.memory_swappiness,
        cpu_shares=host.cpu_shares or before.cpu_shares,
        cpu_period=host.cpu_period or before.cpu_period,
        cpu_quota=host.cpu_quota or before.cpu_quota,
        cpuset_cpus=host.cpuset_cpus or before.cpuset_cpus,
        cpuset_mems=host.cpuset_mems or before.cpuset_mems,
        realtime_period=host.cpu_realtime_period or before.realtime_period,
        realtime_runtime=host.cpu_realtime_runtime or before.realtime_runtime,
    )
    _check_memory(limits, memory_bytes)
    _check_processors(limits, host.nano_cpus)
    return limits


def _check_memory(limits: MoreLimits, memory_bytes: int) -> None:
    if limits.memory_swap_bytes > 0 and not memory_bytes:
        raise InvalidArgument("You should always set the Memory limit when using Memoryswap limit, see usage")
    if 0 < limits.memory_swap_bytes < memory_bytes:
        raise InvalidArgument("Minimum memoryswap limit should be larger than memory limit, see usage")
    if limits.memory_swappiness is not None and not 0 <= limits.memory_swappiness <= MAX_SWAPPINESS:
        raise InvalidArgument(
            f"Invalid value: {limits.memory_swappiness}, valid memory swappiness range is 0-{MAX_SWAPPINESS}"
        )
    if limits.memory_reservation_bytes and limits.memory_reservation_bytes < LEAST_RESERVATION_BYTES:
        raise InvalidArgument("Minimum memory reservation allowed is 6MB")
    if 0 < memory_bytes < limits.memory_reservation_bytes:
        raise InvalidArgument("Minimum memory limit can not be less than memory reservation limit, see usage")


def _check_processors(limits: MoreLimits, nano_cpus: int) -> None:
    for value, word, flag in (
        (limits.cpu_period, "CPU Period", "--cpu-period"),
        (limits.cpu_quota, "CPU Quota", "--cpu-quota"),
    ):
        if nano_cpus and value:
            raise InvalidArgument(f"Conflicting options: Nano CPUs and {word} cannot both be set (--cpus, {flag})")
    if limits.realtime_runtime < 0 or limits.realtime_period < 0:
        raise InvalidArgument("CPU real-time period and runtime can not be negative")
    if limits.realtime_runtime > (limits.realtime_period or REALTIME_PERIOD_MICROSECONDS):
        raise InvalidArgument("CPU real-time runtime can not be larger than the real-time period")
    if limits.cpu_shares < 0:
        raise InvalidArgument(f"invalid CPU shares ({limits.cpu_shares}): value must be a positive integer")
    if limits.cpu_period and not LEAST_TIME_MICROSECONDS <= limits.cpu_period <= MAX_PERIOD_MICROSECONDS:
        raise InvalidArgument("CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)")
    if 0 < limits.cpu_quota < LEAST_TIME_MICROSECONDS:
        raise InvalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")
    for text, word in ((limits.cpuset_cpus, "cpus"), (limits.cpuset_mems, "mems")):
        if text and not _SET.fullmatch(text):
            raise InvalidArgument(f"Invalid value {text} for cpuset {word}: use numbers and ranges, such as 0-2,4")
