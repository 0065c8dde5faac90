"""The limits of a standalone container, and what `docker update` keeps of them."""

import pytest

from shoal.core.standalone.request import request_warnings, updated_config
from shoal.errors import Conflict, Unimplemented
from shoal.model.containers.requests import ContainerRequest, HostConfig
from tests.unit.core.standalone.test_containers import asked

MEBIBYTE = 1 << 20


def updated(before, **change):
    return updated_config(asked(before), HostConfig(**change))


@pytest.mark.parametrize(
    "host",
    [
        {"CpuPeriod": 1000, "CpuQuota": 1000, "CpuShares": 2, "CpusetCpus": "0", "CpusetMems": "1"},
        {"CpuPeriod": 1_000_000, "CpuRealtimePeriod": 9, "CpuRealtimeRuntime": 9},
        {"CpuRealtimeRuntime": 9, "NanoCpus": 5, "PidsLimit": 7, "RestartPolicy": {"Name": "always"}},
        {
            "Memory": 8 * MEBIBYTE,
            "MemorySwap": 8 * MEBIBYTE,
            "MemoryReservation": 6 * MEBIBYTE,
            "MemorySwappiness": 100,
        },
    ],
)
def test_an_update_keeps_what_it_does_not_mention(host):
    assert updated(host) == asked(host)


@pytest.mark.parametrize(("swap", "most"), [(0, 16), (32, 32)])
def test_memory_may_grow_up_to_the_limit_with_swap(swap, most):
    before = {"Memory": 8 * MEBIBYTE, "MemorySwap": swap * MEBIBYTE}
    assert updated(before, memory=most * MEBIBYTE).more_limits.memory_swap_bytes == most * MEBIBYTE
    with pytest.raises(Conflict, match="memoryswap"):
        updated(before, memory=most * MEBIBYTE + 1)


def test_zero_or_less_lifts_the_limit_of_processes():
    assert [updated({}, pids_limit=each).more_limits.lifts_pids_limit for each in (-1, 0, 1)] == [True, True, False]


def test_a_period_can_be_set_alone_or_replace_cpus_together_with_a_quota():
    assert updated({}, cpu_period=2000).more_limits.cpu_period == 2000
    assert updated({"NanoCpus": 5}, cpu_period=2000, cpu_quota=1000).nano_cpus == 0


def test_an_update_refuses_what_a_creation_refuses():
    with pytest.raises(Unimplemented, match="--storage-opt"):
        updated({}, storage_opt={"size": "1G"})


def test_nothing_is_discarded_that_was_not_asked_for():
    request = ContainerRequest(host_config=HostConfig(network_mode="host"))
    assert request_warnings(request, limits_memory=False, weighs_disks=False) == ()
    assert request_warnings(request, limits_swap=False) == ()


def test_a_number_of_cpus_replaces_period_and_quota():
    assert updated({"CpuPeriod": 1000, "CpuQuota": 1000}, nano_cpus=10**9) == asked({"NanoCpus": 10**9})
