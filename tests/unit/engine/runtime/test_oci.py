from __future__ import annotations

import json
import operator
import socket

import pytest

from shoal.engine.runtime.disk_limits import changed_files, disk_limits_of
from shoal.engine.runtime.host import CAPABILITIES, Host
from shoal.engine.runtime.oci import (
    ContainerPaths,
    FileBind,
    arguments_of,
    capabilities_of,
    check_config,
    environment_of,
    make_spec,
)
from shoal.engine.runtime.users import ProcessUser
from shoal.errors import InvalidArgument, Unimplemented
from shoal.model.base import replace
from shoal.model.containers.container import DEFAULT_CAPABILITIES, ContainerConfig, DeviceRate, DiskLimits, ImageRecord
from shoal.model.containers.spec import BindOptions, Mount, TmpfsOptions, Ulimit

HELD = frozenset(f"CAP_{name}" for name in CAPABILITIES) - {"CAP_SYS_RESOURCE"}
HOST = Host(
    machine="x86_64",
    capabilities=HELD,
    hard_limits={"nofile": 1000, "nproc": -1},
    oom_score_adj=0,
    cgroup_v2=False,
    cgroup_mounts=(),
    cpu_count=2,
    memory_bytes=1 << 30,
)
IMAGE = ImageRecord(id="sha256:0", entrypoint=("/entry",), command=("a", "b"), env=("PATH=/x", "A=1", "B=2"))
CONFIG = ContainerConfig(name="n", image="i")


def spec(config: ContainerConfig, host: Host = HOST) -> dict:
    places = ContainerPaths(
        root="/root",
        cgroup="/shoal-d/c",
        binds=(FileBind(source="/h", target="/etc/hosts"),),
        volumes={"/v": "/volumes/v"},
        data_root="/var/lib/shoal",
    )
    return make_spec(config, IMAGE, "c" * 64, ("x",), ProcessUser(uid=0, gid=0), places, host)


@pytest.mark.parametrize(
    ("entrypoint", "command", "expected"),
    [
        (None, None, ("/entry", "a", "b")),
        (None, ("c",), ("/entry", "c")),
        (("/e",), None, ("/e",)),
        (("/e",), ("c",), ("/e", "c")),
        ((), ("c",), ("c",)),
    ],
)
def test_arguments(entrypoint: tuple | None, command: tuple | None, expected: tuple) -> None:
    assert arguments_of(replace(CONFIG, entrypoint=entrypoint, command=command), IMAGE) == expected


def test_no_command() -> None:
    with pytest.raises(InvalidArgument, match="no command specified"):
        arguments_of(CONFIG, ImageRecord(id="sha256:1"))


def test_environment_merges_in_order_and_takes_away() -> None:
    environment = environment_of(replace(CONFIG, env=("A=3", "B", "C=4"), tty=True), IMAGE, "c" * 64)
    assert environment == ["PATH=/x", "HOSTNAME=cccccccccccc", "TERM=xterm", "A=3", "C=4"]


def test_capabilities() -> None:
    assert capabilities_of(CONFIG, HOST) == DEFAULT_CAPABILITIES
    assert capabilities_of(replace(CONFIG, capability_add=("ALL",)), HOST) == HELD
    only = replace(CONFIG, capability_drop=("ALL",), capability_add=("net_admin",))
    assert capabilities_of(only, HOST) == {"CAP_NET_ADMIN"}
    with pytest.raises(InvalidArgument, match="lacks CAP_SYS_RESOURCE"):
        capabilities_of(replace(CONFIG, capability_add=("SYS_RESOURCE",)), HOST)
    with pytest.raises(InvalidArgument, match="invalid capability"):
        capabilities_of(replace(CONFIG, capability_add=("NONSENSE",)), HOST)


def test_spec_is_what_dockerd_gives() -> None:
    result = spec(replace(CONFIG, nano_cpus=500_000_000, memory_bytes=64 << 20, pids_limit=10))
    assert result["process"]["capabilities"]["effective"] == sorted(DEFAULT_CAPABILITIES)
    assert result["linux"]["resources"]["memory"] == {"limit": 64 << 20}
    assert result["linux"]["resources"]["cpu"] == {"quota": 50_000, "period": 100_000}
    assert result["linux"]["resources"]["pids"] == {"limit": 10}
    assert result["linux"]["cgroupsPath"] == "/shoal-d/c"
    assert result["hostname"] == "c" * 12
    assert "/proc/kcore" in result["linux"]["maskedPaths"]
    destinations = [mount["destination"] for mount in result["mounts"]]
    assert destinations[:3] == ["/proc", "/dev", "/dev/pts"]
    assert "/etc/hosts" in destinations


def test_no_sockets_into_the_kernels_cryptography_and_the_hypervisor() -> None:
    compare = {"SCMP_CMP_LT": operator.lt, "SCMP_CMP_EQ": operator.eq, "SCMP_CMP_GT": operator.gt}
    rules = [rule for rule in spec(CONFIG)["linux"]["seccomp"]["syscalls"] if rule["names"] == ["socket"]]
    families = {
        number
        for number in range(46)
        for rule in rules
        for each in rule["args"]
        if compare[each["op"]](number, each["value"])
    }
    assert set(range(46)) - families == {socket.AF_ALG, socket.AF_VSOCK}


def test_containers_have_the_same_seccomp_filter_by_which_crun_finds_it_in_its_cache() -> None:
    one = ContainerConfig(image="one", name="one", hostname="one")
    other = ContainerConfig(image="other", name="other", read_only=True)
    filters = [json.dumps(spec(config)["linux"]["seccomp"]) for config in (one, other)]
    assert filters[0] == filters[1]
    # the order of a set would differ after a restart
    assert all(rule["names"] == sorted(rule["names"]) for rule in json.loads(filters[0])["syscalls"])


def test_seccomp_follows_capabilities() -> None:
    def allowed(config: ContainerConfig) -> set[str]:
        rules = spec(config)["linux"]["seccomp"]["syscalls"]
        return {
            name
            for rule in rules
            if rule["action"] == "SCMP_ACT_ALLOW" and "args" not in rule
            for name in rule["names"]
        }

    assert "read" in allowed(CONFIG)
    assert "mount" not in allowed(CONFIG)
    assert "keyctl" not in allowed(CONFIG)
    assert "chroot" in allowed(CONFIG)
    assert "mount" in allowed(replace(CONFIG, capability_add=("SYS_ADMIN",)))
    assert "seccomp" not in spec(replace(CONFIG, seccomp_mode="unconfined"))["linux"]


def test_network_namespace_is_joined_or_new() -> None:
    assert {"type": "network"} in spec(CONFIG)["linux"]["namespaces"]
    joined = spec(replace(CONFIG, network_namespace="/run/netns/x"))["linux"]["namespaces"]
    assert {"type": "network", "path": "/run/netns/x"} in joined


def test_namespaces_of_the_host_are_not_made() -> None:
    shared = spec(replace(CONFIG, host_namespaces=("ipc", "pid")))
    assert {each["type"] for each in shared["linux"]["namespaces"]} == {"mount", "uts", "network"}
    memory = [mount for mount in shared["mounts"] if mount["destination"] == "/dev/shm"]
    assert [(mount["type"], mount["source"]) for mount in memory] == [("bind", "/dev/shm")]
    with pytest.raises(InvalidArgument, match="with the host's IPC"):
        check_config(replace(CONFIG, host_namespaces=("ipc",), sysctls={"kernel.shmmax": "1"}), HOST)


def test_mounts() -> None:
    mounts = (
        Mount(
            type="bind", source="/a", target="/m/deep", read_only=True, bind_options=BindOptions(propagation="rslave")
        ),
        Mount(type="tmpfs", target="/m", tmpfs_options=TmpfsOptions(size_bytes=4096, mode=0o700)),
        Mount(type="volume", source="v", target="/v"),
        Mount(type="bind", source="/b", target="/etc/hosts"),
    )
    result = {mount["destination"]: mount for mount in spec(replace(CONFIG, mounts=mounts))["mounts"]}
    assert result["/m/deep"]["options"] == ["rbind", "rslave", "ro"]
    assert {"size=4096", "mode=700"} <= set(result["/m"]["options"])
    assert result["/v"]["source"] == "/volumes/v"
    assert result["/etc/hosts"]["source"] == "/b"
    assert list(result).index("/m") < list(result).index("/m/deep")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"ulimits": (Ulimit(name="nofile", soft=10, hard=2000),)}, "above this node's hard limit"),
        ({"ulimits": (Ulimit(name="nofile", soft=10, hard=5),)}, "soft limit must be less"),
        ({"ulimits": (Ulimit(name="nothing", soft=1, hard=1),)}, "invalid ulimit type"),
        ({"oom_score_adj": -5}, "CAP_SYS_RESOURCE"),
        ({"memory_bytes": 1 << 20}, "6MB"),
        ({"nano_cpus": 3_000_000_000}, "only 2 CPUs"),
        ({"init": True}, "no init program"),
        ({"mounts": (Mount(type="bind", source="rel", target="/x"),)}, "must be absolute"),
        ({"mounts": (Mount(type="tmpfs", target="x"),)}, "absolute path"),
        ({"sysctls": {"vm.swappiness": "1"}}, "not allowed"),
    ],
)
def test_refusals(changes: dict, words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        check_config(replace(CONFIG, **changes), HOST)


def test_mount_types_not_built() -> None:
    with pytest.raises(Unimplemented, match="cluster"):
        check_config(replace(CONFIG, mounts=(Mount(type="cluster", source="x", target="/x"),)), HOST)


def options_of(made: dict, target: str) -> list[str]:
    return next(mount["options"] for mount in made["mounts"] if mount["destination"] == target)


@pytest.mark.parametrize(
    ("options", "can_recurse", "expected"),
    [
        (None, True, "rro"),
        (None, False, "ro"),
        (BindOptions(read_only_non_recursive=True), True, "ro"),
        (BindOptions(read_only_force_recursive=True), True, "rro"),
    ],
)
def test_read_only_binds_include_the_mounts_below(
    options: BindOptions | None, can_recurse: bool, expected: str
) -> None:
    mount = Mount(type="bind", source="/data", target="/d", read_only=True, bind_options=options)
    made = spec(replace(CONFIG, mounts=(mount,)), replace(HOST, recursive_read_only=can_recurse))
    assert options_of(made, "/d")[-1] == expected


def test_forced_recursion_is_refused_where_the_kernel_lacks_it() -> None:
    options = BindOptions(read_only_force_recursive=True)
    mount = Mount(type="bind", source="/data", target="/d", read_only=True, bind_options=options)
    with pytest.raises(InvalidArgument, match="bind-recursive=readonly"):
        check_config(replace(CONFIG, mounts=(mount,)), HOST)


@pytest.mark.parametrize(
    ("source", "propagation", "expected", "of_root"),
    [
        ("/data", "", "rprivate", None),
        ("/data", "shared", "shared", "shared"),
        ("/data", "rslave", "rslave", "rslave"),
        # the filesystems of other containers are mounted below the data root
        ("/", "", "rslave", "rslave"),
        ("/var/lib/shoal", "", "rslave", "rslave"),
        ("/var/lib/shoal", "rprivate", "rprivate", None),
        ("/var/lib/shoal/volumes", "", "rslave", "rslave"),
        ("/var/lib/shoal2", "", "rprivate", None),
    ],
)
def test_propagation(source: str, propagation: str, expected: str, of_root: str | None) -> None:
    mount = Mount(type="bind", source=source, target="/d", bind_options=BindOptions(propagation=propagation))
    made = spec(replace(CONFIG, mounts=(mount,)))
    assert expected in options_of(made, "/d")
    assert made["linux"].get("rootfsPropagation") == of_root


def test_a_requested_seccomp_profile_holds_for_privileged_containers() -> None:
    privileged = replace(CONFIG, privileged=True)
    assert "seccomp" not in spec(privileged)["linux"]
    profile = '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["chmod"], "action": "SCMP_ACT_ERRNO"}]}'
    made = spec(replace(privileged, seccomp_mode="custom", seccomp_profile=profile))
    assert made["linux"]["seccomp"]["syscalls"][0]["names"] == ["chmod"]


@pytest.mark.parametrize(
    "profile",
    [
        {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"name": "a", "names": ["b"], "action": "SCMP_ACT_ERRNO"}]},
        {"defaultAction": "SCMP_ACT_ALLOW", "architectures": ["SCMP_ARCH_X86"], "archMap": [{"architecture": "x"}]},
    ],
)
def test_ambiguous_seccomp_profiles_are_refused(profile: dict) -> None:
    with pytest.raises(InvalidArgument, match="not both"):
        check_config(replace(CONFIG, seccomp_mode="custom", seccomp_profile=json.dumps(profile)), HOST)


def test_a_profile_s_architectures_are_those_of_this_machine() -> None:
    entries = [
        {"architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"]},
        {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86", "SCMP_ARCH_X32"]},
    ]
    profile = json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "archMap": entries})
    made = spec(replace(CONFIG, seccomp_mode="custom", seccomp_profile=profile))
    assert made["linux"]["seccomp"]["architectures"] == ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]


def test_namespaces_cgroups_and_hidden_paths() -> None:
    def namespaces(config: ContainerConfig, host: Host = HOST) -> dict[str, str]:
        return {each["type"]: each.get("path", "") for each in spec(config, host)["linux"]["namespaces"]}

    def mount(config: ContainerConfig, target: str) -> list[str] | None:
        return next((each["options"] for each in spec(config)["mounts"] if each["destination"] == target), None)

    unified = replace(HOST, cgroup_v2=True)
    assert "cgroup" not in namespaces(CONFIG)
    assert "cgroup" in namespaces(replace(CONFIG, cgroup_namespace="private"))
    assert "cgroup" in namespaces(CONFIG, unified)
    assert "cgroup" not in namespaces(replace(CONFIG, cgroup_namespace="host"), unified)
    assert namespaces(replace(CONFIG, ipc_namespace="/proc/5/ns/ipc"))["ipc"] == "/proc/5/ns/ipc"
    assert mount(replace(CONFIG, ipc_mode="none"), "/dev/shm") is None
    assert "rw" in (mount(replace(CONFIG, has_writable_cgroups=True), "/sys/fs/cgroup") or ())
    assert "ro" in (mount(replace(CONFIG, privileged=True, has_writable_cgroups=False), "/sys/fs/cgroup") or ())
    linux = spec(replace(CONFIG, masked_paths=(), readonly_paths=("/x",), device_rules=("c 10:* rw",)))["linux"]
    assert (linux["maskedPaths"], linux["readonlyPaths"]) == ([], ["/x"])
    assert linux["resources"]["devices"][-1] == {"allow": True, "type": "c", "access": "rw", "major": 10}


def test_disk_limits_of_a_running_container() -> None:
    before = DiskLimits(read_bytes=(DeviceRate(path="/dev/null", rate=5),))
    after = DiskLimits(write_operations=(DeviceRate(path="/dev/null", rate=7),))
    unified = replace(HOST, cgroup_v2=True)
    assert list(changed_files(before, before, HOST)) == []
    assert list(changed_files(before, after, HOST)) == [
        ("blkio.throttle.read_bps_device", "1:3 0"),
        ("blkio.throttle.write_iops_device", "1:3 7"),
    ]
    assert list(changed_files(before, after, unified)) == [("io.max", "1:3 rbps=max"), ("io.max", "1:3 wiops=7")]
    assert disk_limits_of(before, HOST) == {"throttleReadBpsDevice": [{"major": 1, "minor": 3, "rate": 5}]}
