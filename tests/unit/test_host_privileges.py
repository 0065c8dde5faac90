"""What root lacks in a container."""

import pytest

from shoal.lib.host_privileges import describe_missing

ALL, DOCKERS_DEFAULT = "CapEff:\t000001ffffffffff\n", "CapEff:\t00000000a80425fb\n"
# as systemd mounts cgroup v1
HOST = "tmpfs /sys/fs/cgroup tmpfs ro,nosuid 0 0\ncgroup /sys/fs/cgroup/pids cgroup rw,pids 0 0\n"
SETTINGS, CGROUPS = "proc /proc/sys proc ro,nosuid 0 0\n", "cgroup /sys/fs/cgroup cgroup2 ro,nosuid 0 0\n"


@pytest.mark.parametrize("mounts", [HOST, HOST + SETTINGS + "proc /proc/sys/net proc rw 0 0\n"])
def test_a_host_or_a_system_container_lacks_nothing(mounts) -> None:
    assert describe_missing(ALL, mounts) == ""


def test_everything_that_an_ordinary_container_lacks_is_named_at_once() -> None:
    text = describe_missing(DOCKERS_DEFAULT, SETTINGS + CGROUPS)
    for word in ("CAP_SYS_ADMIN", "CAP_NET_ADMIN", "/proc/sys", "/sys/fs/cgroup", "--privileged"):
        assert word in text


def test_only_containers_need_cgroups() -> None:
    assert "/sys/fs/cgroup" in describe_missing(ALL, CGROUPS)
    assert describe_missing(ALL, CGROUPS, with_cgroups=False) == ""
