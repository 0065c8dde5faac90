"""Standalone containers: what a client may ask for, and what becomes of those that have ended."""

from __future__ import annotations

import pytest

from shoal.core.containers.processors import numbers_of_set
from shoal.core.standalone.names import random_name
from shoal.core.standalone.network import sandbox_request
from shoal.core.standalone.request import request_warnings, requested_config, updated_config
from shoal.core.standalone.restart import after_end, at_start_up, ends_restarts
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.limits import limit_arguments, limits_of
from shoal.errors import Conflict, InvalidArgument, Unimplemented
from shoal.language.golang_json import decode_value
from shoal.model.base import replace
from shoal.model.containers.container import (
    HOST_NETWORK,
    Container,
    ContainerConfig,
    ContainerKind,
    ContainerState,
    DeviceRate,
    DiskLimits,
)
from shoal.model.containers.requests import ContainerRequest, HostConfig
from shoal.model.containers.spec import BindOptions, HealthConfig, Mount, TmpfsOptions, Ulimit, VolumeOptions
from shoal.model.containers.standalone import EndpointRequest, PortRequest, RestartName, RestartRule, StandaloneConfig
from shoal.model.specs import PortConfig

SECOND_NS = 1_000_000_000


def asked(host=None, networks=None, **body):
    """Return the container of a request."""
    if host is not None:
        body["HostConfig"] = host
    if networks is not None:
        body["NetworkingConfig"] = {"EndpointsConfig": networks}
    return requested_config(decode_value({"Image": "busybox", **body}, ContainerRequest), "c")


def standalone(host=None, networks=None, **body):
    found = asked(host, networks, **body).standalone_config
    assert found is not None
    return found


def test_what_the_docker_command_sends_for_nothing_special():
    host = {
        "Binds": None, "ContainerIDFile": "", "LogConfig": {"Type": "", "Config": {}}, "NetworkMode": "default",
        "PortBindings": {}, "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0}, "AutoRemove": False,
        "VolumeDriver": "", "VolumesFrom": None, "ConsoleSize": [24, 80], "CapAdd": None, "CgroupnsMode": "",
        "Dns": [], "DnsOptions": [], "DnsSearch": [], "ExtraHosts": None, "GroupAdd": None, "IpcMode": "",
        "Cgroup": "", "Links": None, "OomScoreAdj": 0, "PidMode": "", "Privileged": False, "PublishAllPorts": False,
        "ReadonlyRootfs": False, "SecurityOpt": None, "UTSMode": "", "UsernsMode": "", "ShmSize": 0, "Isolation": "",
        "CpuShares": 0, "Memory": 0, "NanoCpus": 0, "CgroupParent": "", "BlkioWeight": 0, "BlkioWeightDevice": [],
        "Devices": [], "MemorySwap": 0, "MemorySwappiness": -1, "OomKillDisable": False, "PidsLimit": 0,
        "Ulimits": [], "MaskedPaths": None, "ReadonlyPaths": None,
    }  # fmt: skip
    body = {"Cmd": ["echo", "hi"], "Entrypoint": None, "Tty": False, "OnBuild": None, "Volumes": {}}
    config = asked(host, {"default": {"IPAMConfig": None, "Aliases": None}}, **body)
    expected = ContainerConfig(
        name="c", image="busybox", command=("echo", "hi"), log_driver="", standalone_config=StandaloneConfig()
    )
    assert config == expected


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ({"Cmd": "true", "Entrypoint": "/bin/sh"}, {"command": ("true",), "entrypoint": ("/bin/sh",)}),
        ({"Entrypoint": [""]}, {"entrypoint": ()}),
        ({"Env": ["A=1", "B"], "User": "1:2", "WorkingDir": "/w"},
         {"env": ("A=1", "B"), "user": "1:2", "working_dir": "/w"}),
        ({"Hostname": "h", "Labels": {"a": "b"}, "Tty": True, "OpenStdin": True},
         {"hostname": "h", "labels": {"a": "b"}, "tty": True, "open_stdin": True}),
        ({"StopSignal": "SIGINT", "StopTimeout": 3}, {"stop_signal": "SIGINT", "stop_timeout_seconds": 3.0}),
        ({"Healthcheck": {"Test": ["CMD", "true"], "Interval": SECOND_NS}},
         {"healthcheck": HealthConfig(test=("CMD", "true"), interval=SECOND_NS)}),
        ({"HostConfig": {"Memory": 64 << 20, "MemorySwap": 128 << 20, "NanoCpus": 5, "PidsLimit": -1, "ShmSize": 9}},
         {"memory_bytes": 64 << 20, "nano_cpus": 5, "shm_bytes": 9}),
        ({"HostConfig": {"CapAdd": ["NET_ADMIN"], "CapDrop": ["ALL"], "ReadonlyRootfs": True, "Init": True}},
         {"capability_add": ("NET_ADMIN",), "capability_drop": ("ALL",), "read_only": True, "init": True}),
        ({"HostConfig": {"Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}], "Sysctls": {"net.a": "1"}}},
         {"ulimits": (Ulimit(name="nofile", soft=1, hard=2),), "sysctls": {"net.a": "1"}}),
        ({"HostConfig": {"Dns": ["1.1.1.1"], "DnsSearch": ["x"], "ExtraHosts": ["db:10.0.0.1", "six:[::1]"]}},
         {"dns_nameservers": ("1.1.1.1",), "dns_search": ("x",), "hosts": ("10.0.0.1 db", "::1 six")}),
        ({"HostConfig": {"LogConfig": {"Type": "none"}}}, {"log_driver": "none"}),
        ({"HostConfig": {"SecurityOpt": ["no-new-privileges", "seccomp=unconfined", "label:disable"]}},
         {"no_new_privileges": True, "seccomp_mode": "unconfined"}),
        ({"HostConfig": {"NetworkMode": "host"}}, {"network_namespace": HOST_NETWORK}),
        ({"WorkingDir": "/tmp/../w/"}, {"working_dir": "/w"}),
        ({"HostConfig": {"CgroupParent": "../../mine", "CgroupnsMode": "private", "OomKillDisable": True}},
         {"cgroup_parent": "/mine", "cgroup_namespace": "private", "allows_oom_kill": False}),
        ({"Tty": True, "HostConfig": {"ConsoleSize": [30, 90]}}, {"console_size": (30, 90)}),
        ({"HostConfig": {"MaskedPaths": [], "ReadonlyPaths": ["/x"], "Annotations": {"a": "b"}}},
         {"masked_paths": (), "readonly_paths": ("/x",), "annotations": {"a": "b"}}),
        ({"HostConfig": {"SecurityOpt": ["writable-cgroups=false"]}}, {"has_writable_cgroups": False}),
        ({"HostConfig": {"SecurityOpt": ["writable-cgroups"]}}, {"has_writable_cgroups": True}),
        ({"HostConfig": {"BlkioDeviceReadBps": [{"Path": "/dev/a", "Rate": 5}]}},
         {"disk_limits": DiskLimits(read_bytes=(DeviceRate(path="/dev/a", rate=5),))}),
    ],
)  # fmt: skip
def test_fields_of_a_container(body, expected):
    config = asked(**body)
    assert {name: getattr(config, name) for name in expected} == expected


@pytest.mark.parametrize(
    ("host", "volumes", "expected"),
    [
        ({"Binds": ["/a:/b:ro,rshared"]}, {}, Mount(type="bind", source="/a", target="/b", read_only=True,
         bind_options=BindOptions(propagation="rshared", create_mountpoint=True))),
        ({"Binds": ["data:/b:nocopy"]}, {},
         Mount(type="volume", source="data", target="/b", volume_options=VolumeOptions(no_copy=True))),
        ({"Mounts": [{"Type": "volume", "Target": "/v", "VolumeOptions": {"NoCopy": True}}]}, {},
         Mount(type="volume", target="/v", volume_options=VolumeOptions(no_copy=True))),
        ({}, {"/v": {}}, Mount(type="volume", target="/v")),
        ({"Binds": ["data:/v"]}, {"/v/": {}}, Mount(type="volume", source="data", target="/v")),
        ({"Mounts": [{"Type": "BIND", "Source": "/a", "Target": "/b"}]}, {},
         Mount(type="bind", source="/a", target="/b")),
        ({"Tmpfs": {"/t": "size=1m,mode=1777,exec,ro"}}, {}, Mount(type="tmpfs", target="/t", read_only=True,
         tmpfs_options=TmpfsOptions(size_bytes=1 << 20, mode=0o1777, options=(("exec",),)))),
    ],
)  # fmt: skip
def test_mounts(host, volumes, expected):
    assert asked(host, Volumes=volumes).mounts == (expected,)


def test_ports():
    host = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}, {"HostIp": "::", "HostPort": "8080"}], "53/udp": None}}
    found = standalone(host, ExposedPorts={"443/tcp": {}})
    assert found.ports == (
        PortRequest(protocol="tcp", target_port=80, published_port=8080),
        PortRequest(protocol="udp", target_port=53),
    )
    assert found.exposed_ports == ("443/tcp", "80/tcp", "53/udp")
    on_host = {"NetworkMode": "host", **host}
    assert standalone(on_host).ports == ()
    request = decode_value({"Image": "busybox", "HostConfig": on_host}, ContainerRequest)
    assert request_warnings(request) == ("Published ports are discarded when using host network mode",)
    endpoints = {"EndpointsConfig": {"net": {"DriverOpts": {"com.example.colour": "red"}}}}
    (warning,) = request_warnings(decode_value({"Image": "busybox", "NetworkingConfig": endpoints}, ContainerRequest))
    assert warning.startswith("network net: driver option com.example.colour has no effect")


@pytest.mark.parametrize(
    ("host", "networks", "mode", "endpoints"),
    [
        ({}, {}, "bridge", ()),
        ({"NetworkMode": "none"}, {}, "none", ()),
        ({"NetworkMode": "container:abc"}, {}, "container:abc", ()),
        ({"NetworkMode": "container:abc"}, {"container:abc": {"IPAMConfig": {}}}, "container:abc", ()),
        ({"NetworkMode": "net"}, {}, "net", (EndpointRequest(network="net"),)),
        ({"NetworkMode": "net"}, {"other": {}, "net": {"Aliases": ["a"], "IPAMConfig": {"IPv4Address": "10.1.0.9"}}},
         "net", (EndpointRequest(network="net", aliases=("a",), addresses=("10.1.0.9",)),
                 EndpointRequest(network="other"))),
    ],
)  # fmt: skip
def test_networks(host, networks, mode, endpoints):
    found = standalone(host, networks)
    assert (found.network_mode, found.endpoints) == (mode, endpoints)


def test_life():
    found = standalone({"RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3}}, StdinOnce=True)
    assert found.restart == RestartRule(name=RestartName.ON_FAILURE, most_retries=3)
    assert found.stdin_once
    assert standalone({"AutoRemove": True}).auto_remove


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"Image": ""}, "no command specified"),
        ({"Image": "", "Cmd": "x"}, "no image specified"),
        ({"HostConfig": {"Binds": ["a:/b:shared"]}}, "field BindOptions must not be specified"),
        ({"HostConfig": {"Mounts": [{"Type": "bind", "Source": "/a", "Target": "/b", "VolumeOptions": {}}]}},
         "field VolumeOptions must not be specified"),
        ({"HostConfig": {"Mounts": [{"Type": "volume", "Target": "/b", "VolumeOptions": {"Subpath": "c"}}]}},
         "must not set Subpath when using anonymous volumes"),
        ({"Cmd": 5}, "Cmd"),
        ({"Env": ["=x"]}, "invalid environment variable: =x"),
        ({"WorkingDir": "w"}, "needs to be an absolute path"),
        ({"Labels": {"com.docker.swarm.task.id": "x"}}, "reserved for the swarm"),
        ({"Healthcheck": {"Interval": 5}}, "Interval in Healthcheck cannot be less than 1ms"),
        ({"StopTimeout": -2}, "--stop-timeout"),
        ({"ExposedPorts": {"80/icmp": {}}}, "invalid proto: icmp"),
        ({"HostConfig": {"PortBindings": {"0/tcp": []}}}, "invalid JSON: invalid port '0': value out of range"),
        ({"HostConfig": {"PortBindings": {"80;90": []}}}, "invalid JSON: invalid port '80;90': invalid syntax"),
        ({"HostConfig": {"PortBindings": {"/tcp": []}}}, "invalid JSON: invalid port '': value is empty"),
        ({"HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "x"}]}}}, "invalid port specification"),
        ({"HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "90-80"}]}}}, "invalid port specification"),
        ({"HostConfig": {"Binds": ["a:b:c:d"]}}, "invalid volume specification"),
        ({"HostConfig": {"Binds": ["/a:/b:ro:z"]}}, "use SOURCE:TARGET or"),
        ({"HostConfig": {"Binds": ["/a:/b:wat"]}}, "invalid mode: wat"),
        ({"HostConfig": {"Binds": ["/a:/b", "/c:/b/"]}}, "Duplicate mount point"),
        ({"HostConfig": {"Binds": ["/a:b"]}}, "invalid mount path: 'b' mount path must be absolute"),
        ({"HostConfig": {"Tmpfs": {"/": ""}}}, "destination can't be '/'"),
        ({"HostConfig": {"Tmpfs": {"t": ""}}}, "mount path must be absolute"),
        ({"HostConfig": {"Mounts": [{"Type": "bind", "Target": "/t"}]}}, "field Source must not be empty"),
        ({"HostConfig": {"Tmpfs": {"/t": "wat"}}}, 'invalid tmpfs option "wat"'),
        ({"HostConfig": {"Mounts": [{"Type": "wat", "Target": "/t"}]}}, "mount type unknown"),
        ({"HostConfig": {"Mounts": [{"Type": "image", "Target": "/t"}]}}, "field Source must not be empty"),
        ({"HostConfig": {"RestartPolicy": {"Name": "wat"}}}, "unknown policy 'wat'"),
        ({"HostConfig": {"RestartPolicy": {"Name": "always", "MaximumRetryCount": 1}}}, "only be used with"),
        ({"HostConfig": {"RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": -1}}}, "cannot be negative"),
        ({"HostConfig": {"AutoRemove": True, "RestartPolicy": {"Name": "always"}}}, "can't create 'AutoRemove'"),
        ({"HostConfig": {"ExtraHosts": ["x"]}}, "bad format for add-host"),
        ({"HostConfig": {"PidMode": "moon"}}, "invalid PID mode: moon"),
        ({"HostConfig": {"UTSMode": "moon"}}, "invalid UTS mode: moon"),
        ({"HostConfig": {"IpcMode": "moon"}}, "invalid IPC mode: moon"),
        ({"HostConfig": {"IpcMode": "container:"}}, "invalid IPC mode: container:"),
        ({"HostConfig": {"CgroupnsMode": "moon"}}, "invalid cgroup namespace mode: moon"),
        ({"HostConfig": {"DeviceCgroupRules": ["c 1:1"]}}, "invalid device cgroup rule format: 'c 1:1'"),
        ({"HostConfig": {"Annotations": {"": "x"}}}, "not permitted as an annotation key"),
        ({"HostConfig": {"BlkioWeight": 5}}, "Range of blkio weight is from 10 to 1000"),
        ({"HostConfig": {"IOMaximumIOps": 5}}, "linux does not support Maximum IO"),
        ({"Hostname": "h", "HostConfig": {"UTSMode": "host"}}, "conflicting options: hostname and the UTS mode"),
        ({"HostConfig": {"MemorySwap": 9}}, "always set the Memory limit when using Memoryswap"),
        ({"HostConfig": {"Memory": 64 << 20, "MemorySwap": 9}}, "Minimum memoryswap limit should be larger"),
        ({"HostConfig": {"MemorySwappiness": 101}}, "valid memory swappiness range is 0-100"),
        ({"HostConfig": {"MemoryReservation": 9}}, "Minimum memory reservation allowed is 6MB"),
        ({"HostConfig": {"Memory": 7 << 20, "MemoryReservation": 8 << 20}}, "less than memory reservation limit"),
        ({"HostConfig": {"CpuShares": -1}}, "invalid CPU shares (-1)"),
        ({"HostConfig": {"CpuRealtimeRuntime": -1}}, "real-time period and runtime can not be negative"),
        ({"HostConfig": {"CpuRealtimeRuntime": 9, "CpuRealtimePeriod": 5}}, "larger than the real-time period"),
        ({"HostConfig": {"CpuPeriod": 5}}, "CPU cfs period can not be less than 1ms"),
        ({"HostConfig": {"CpuQuota": 5}}, "CPU cfs quota can not be less than 1ms"),
        ({"HostConfig": {"CpuQuota": 5000, "NanoCpus": 5}}, "Nano CPUs and CPU Quota cannot both be set"),
        ({"HostConfig": {"CpusetCpus": "x"}}, "Invalid value x for cpuset cpus"),
        ({"HostConfig": {"NetworkMode": "container:"}}, "invalid container format"),
        ({"Hostname": "h", "HostConfig": {"NetworkMode": "container:a"}}, "conflicting options: hostname"),
        ({"HostConfig": {"NetworkMode": "none", "PortBindings": {"80/tcp": []}}}, "without a network"),
        ({"NetworkingConfig": {"EndpointsConfig": {"bridge": {"Aliases": ["a"]}}}}, "network-scoped alias"),
        ({"NetworkingConfig": {"EndpointsConfig": {"n": {"IPAMConfig": {"IPv4Address": "x"}}}}}, "invalid IP address"),
        ({"NetworkingConfig": {"EndpointsConfig": {"n": {}}}, "HostConfig": {"NetworkMode": "none"}}, "combined with"),
        ({"HostConfig": {"DeviceRequests": [{}]}}, 'could not select device driver "" with capabilities: []'),
        ({"HostConfig": {"DeviceRequests": [{"Driver": "x", "Capabilities": [["a", "b"]]}]}}, "capabilities: [[a b]]"),
        ({"HostConfig": {"DeviceRequests": [{"Driver": "cdi", "Count": 1}]}}, "unexpected count in CDI"),
        ({"HostConfig": {"DeviceRequests": [{"Driver": "cdi", "DeviceIDs": ["x"]}]}}, 'invalid device name "x"'),
        ({"HostConfig": {"DeviceRequests": [{"Driver": "nvidia", "DeviceIDs": ["0"], "Count": 1}]}}, "both Count and"),
    ],
)  # fmt: skip
def test_what_cannot_be_is_refused(body, text):
    with pytest.raises(InvalidArgument) as refused:
        asked(**body)
    assert text in refused.value.message


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"HostConfig": {"UsernsMode": "mine"}}, "--userns mine is not supported: use host, or omit it"),
        ({"HostConfig": {"SecurityOpt": ["credentialspec=file://x"]}}, "--security-opt credentialspec=file://x"),
        ({"HostConfig": {"PortBindings": {"80/sctp": [{"HostIp": "fd00::1"}]}}}, "omit the address fd00::1"),
    ],
)
def test_what_is_not_built_is_refused_by_name(body, text):
    with pytest.raises(Unimplemented) as refused:
        asked(**body)
    assert text in refused.value.message


@pytest.mark.parametrize(
    ("request_", "names"),
    [
        ({"Count": -1, "Capabilities": [["gpu"]]}, ("gpu=all",)),
        ({"Count": 2, "Capabilities": [["gpu", "utility"]]}, ("gpu=0", "gpu=1")),
        ({"Driver": "nvidia", "DeviceIDs": ["0", "GPU-1a"]}, ("nvidia.com/gpu=0", "nvidia.com/gpu=GPU-1a")),
        ({"Driver": "cdi", "DeviceIDs": ["vendor.com/net=eth1"]}, ("vendor.com/net=eth1",)),
    ],
)
def test_gpus_are_requested_by_name(request_, names):
    assert asked(HostConfig={"DeviceRequests": [request_]}).named_devices == names


def rule(name, most=0, **more):
    return StandaloneConfig(restart=RestartRule(name=RestartName(name), most_retries=most), **more)


@pytest.mark.parametrize(
    ("of", "code", "count", "restarts"),
    [
        (rule("no"), 1, 0, False),
        (rule("always"), 0, 0, True),
        (rule("always", stopped_by_hand=True), 0, 0, False),
        (rule("unless-stopped"), 0, 0, True),
        (rule("unless-stopped", stopped_by_hand=True), 137, 0, False),
        (rule("on-failure"), 0, 0, False),
        (rule("on-failure"), 1, 99, True),
        (rule("on-failure"), None, 0, True),
        (rule("on-failure", 2), 1, 1, True),
        (rule("on-failure", 2), 1, 2, False),
    ],
)
def test_what_is_started_again_after_its_end(of, code, count, restarts):
    verdict = after_end(of, code, 0, count, 0)
    assert (verdict.restart_after_ns is not None) == restarts
    assert verdict.why


def test_the_pause_doubles_up_to_a_minute_and_begins_anew_after_a_long_run():
    pauses = [after_end(rule("always"), 1, 0, 0, last).restart_after_ns for last in (0, SECOND_NS, 50 * SECOND_NS)]
    assert pauses == [SECOND_NS // 10, 2 * SECOND_NS, 60 * SECOND_NS]
    assert after_end(rule("always"), 1, 10 * SECOND_NS, 0, 8 * SECOND_NS).restart_after_ns == SECOND_NS // 10


def test_what_is_removed_after_its_end():
    assert after_end(StandaloneConfig(auto_remove=True), 0, 0, 0, 0).removes
    assert after_end(StandaloneConfig(auto_remove=True, stopped_by_hand=True), 0, 0, 0, 0).removes
    assert not after_end(StandaloneConfig(), 0, 0, 0, 0).removes


@pytest.mark.parametrize(
    ("of", "status", "code", "restarts", "removes"),
    [
        (rule("always"), "created", 0, False, False),
        (rule("always", stopped_by_hand=True), "exited", 0, True, False),
        (rule("unless-stopped"), "exited", 0, True, False),
        (rule("unless-stopped", stopped_by_hand=True), "exited", 0, False, False),
        (rule("on-failure"), "exited", 255, True, False),
        (rule("on-failure", stopped_by_hand=True), "exited", 137, False, False),
        (rule("no", auto_remove=True), "exited", 0, False, True),
    ],
)
def test_what_a_daemon_that_starts_takes_up(of, status, code, restarts, removes):
    container = Container(
        id="i",
        config=replace(ContainerConfig(name="c", image="busybox"), standalone_config=of),
        image_id="",
        created_at_ns=0,
        state=ContainerState(status=status, exit_code=code),
    )
    verdict = at_start_up(container)
    assert (verdict.restart_after_ns is not None, verdict.removes) == (restarts, removes)


@pytest.mark.parametrize(
    ("signal", "own", "ends"),
    [(1, None, True), (1, 2, False), (2, 2, True), (9, 2, True)],
)
def test_signals_that_end_restarts(signal, own, ends):
    assert ends_restarts(signal, own) == ends


def test_random_names():
    assert random_name(lambda _: 0, lambda _name: False) == "amber_abel"
    assert random_name(lambda _: 0, lambda name: name == "amber_abel") == "amber_abel0"


def changed(config, **host):
    return updated_config(config, decode_value(host, HostConfig))


HOST = Host(
    machine="x86_64", capabilities=frozenset(), hard_limits={}, oom_score_adj=0, cgroup_v2=False, cgroup_mounts=(),
    cpu_count=2, memory_bytes=1 << 30, limits_swap=True,
)  # fmt: skip


def test_other_limits():
    before = asked({"Memory": 64 << 20, "PidsLimit": 50})
    assert changed(before) == before, "what is not asked for stays"
    after = changed(before, NanoCpus=5, PidsLimit=-1, RestartPolicy={"Name": "always"})
    assert (after.memory_bytes, after.nano_cpus, after.pids_limit) == (64 << 20, 5, 0)
    assert after.kind is ContainerKind.STANDALONE
    assert after.standalone.restart.name == RestartName.ALWAYS
    shared = changed(before, CpuShares=5, CpusetCpus="0-1,4", MemoryReservation=32 << 20, MemorySwap=-1)
    assert changed(shared, NanoCpus=5).more_limits == shared.more_limits
    assert numbers_of_set(shared.more_limits.cpuset_cpus) == {0, 1, 4}
    with pytest.raises(Conflict, match="because AutoRemove is enabled"):
        changed(asked({"AutoRemove": True}), RestartPolicy={"Name": "always"})
    with pytest.raises(InvalidArgument, match="belongs to a task"):
        changed(replace(before, standalone_config=None))
    assert limit_arguments(before, before, HOST) == []
    arguments = ["--cpu-period", "100000", "--cpu-quota", "1000", "--pids-limit", "-1"]
    assert limit_arguments(before, after, HOST) == arguments
    assert limit_arguments(before, shared, HOST) == [
        "--memory", str(64 << 20), "--memory-swap", "-1", "--cpu-share", "5", "--cpuset-cpus", "0-1,4",
        "--memory-reservation", str(32 << 20),
    ]  # fmt: skip
    more = changed(before, Memory=128 << 20)
    assert limit_arguments(before, more, HOST) == ["--memory", str(128 << 20), "--memory-swap", str(128 << 20)]
    with pytest.raises(Conflict, match="update the memoryswap at the same time"):
        changed(before, Memory=129 << 20)
    assert changed(before, PidsLimit=0).pids_limit == 0
    timed = changed(after, CpuQuota=20_000, CpuPeriod=50_000)
    assert limits_of(timed, HOST)["cpu"] == {"quota": 20_000, "period": 50_000}
    with pytest.raises(Conflict, match="CPU Period cannot be updated as NanoCPUs has already been set"):
        changed(after, CpuPeriod=50_000)


def test_a_limit_of_memory_that_the_kernel_cannot_keep_is_told_of():
    request = ContainerRequest(image="i", host_config=HostConfig(memory=1 << 28))
    assert request_warnings(request) == ()
    (warning,) = request_warnings(request, limits_memory=False)
    assert "does not support memory limit capabilities" in warning


@pytest.mark.parametrize("option", ["label=type:container_runtime_t", "label:level:s0:c1,c2"])
def test_selinux_labels_are_accepted_with_a_warning(option):
    assert standalone({"SecurityOpt": [option]}) is not None
    (warning,) = request_warnings(ContainerRequest(image="i", host_config=HostConfig(security_opt=(option,))))
    assert option in warning


@pytest.mark.parametrize(
    ("host", "text"),
    [
        ({"IOMaximumIOps": 1}, "linux does not support"),
        ({"Isolation": "hyperv"}, "invalid isolation 'hyperv'"),
        ({"Dns": ["1.1.1.1", "one.one"]}, "--dns: .*one.one"),
        ({"ShmSize": -1}, "less than 0"),
        ({"ExtraHosts": ["db:nowhere"]}, 'invalid IP address in add-host: "nowhere"'),
        ({"SecurityOpt": ["sandbox=on"]}, "--security-opt.*sandbox=on"),
        ({"DeviceCgroupRules": ["c 1:3 rw", "everything"]}, "rule format: 'everything'"),
    ],
)
def test_mistakes_in_the_host_config_are_refused(host, text):
    with pytest.raises(InvalidArgument, match=text):
        asked(host)


def test_security_options_reach_the_container():
    config = asked({"SecurityOpt": ['seccomp={"a":"b=c"}', "apparmor:strict"]})
    assert (config.seccomp_mode, config.seccomp_profile, config.apparmor_profile) == ("custom", '{"a":"b=c"}', "strict")


@pytest.mark.parametrize(
    ("host", "node", "text"),
    [
        ({"Memory": 1 << 30}, {"limits_swap": False}, "Memory limited without swap"),
        ({"BlkioWeight": 100}, {"weighs_disks": False}, "Weight discarded"),
        ({"CpuPercent": 50}, {}, "Percent discarded"),
        ({"KernelMemory": 1 << 30}, {}, "Kernel memory limit discarded"),
    ],
)
def test_a_limit_without_effect_is_a_warning(host, node, text):
    [warning] = request_warnings(decode_value({"HostConfig": host}, ContainerRequest), **node)
    assert text in warning


def test_a_number_is_added_to_a_random_name_until_it_is_free():
    first = random_name(lambda _limit: 0, lambda _name: False)
    answers = iter([False, True])
    name = random_name(lambda _limit: 0, lambda each: each == first or not next(answers))
    assert (name, list(answers)) == (f"{first}0", [])


def test_user_namespaces_are_refused():
    with pytest.raises(Unimplemented, match="--userns private is not supported: use host"):
        asked({"UsernsMode": "private"})


def test_a_limit_for_the_root_filesystem_is_refused_with_an_alternative():
    with pytest.raises(Unimplemented, match=r"--storage-opt is not supported: .*--tmpfs"):
        asked({"StorageOpt": {"size": "1G"}})


@pytest.mark.parametrize("has_bridge", [True, False])
def test_nothing_is_published_through_a_bridge_that_the_node_lacks(has_bridge):
    config = replace(asked({}), host_ports=(PortConfig(target_port=80, published_port=8080),))
    assert bool(sandbox_request("id", config, has_bridge).host_ports) is has_bridge


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"Hostname": "a" * 300}, "--hostname"),
        ({"Domainname": "a" * 300}, "--domainname"),
        ({"Image": "", "Entrypoint": "sh"}, "no image"),
        ({"Image": "", "Cmd": "sh"}, "no image"),
        ({"HostConfig": {"SecurityOpt": ["seccomp=profile.json"]}}, "invalid --security-opt"),
        ({"HostConfig": {"NetworkMode": "container:a", "PublishAllPorts": True}}, "port publishing"),
        ({"HostConfig": {"Links": [""]}}, "empty string"),
    ],
)
def test_a_refusal_names_what_is_wrong(body, text):
    with pytest.raises(InvalidArgument, match=text):
        asked(**body)


def test_words_that_stand_for_a_default():
    config = asked({"SecurityOpt": ["seccomp=builtin"], "ExtraHosts": ["h:host-gateway"]}, Entrypoint=[], Cmd=[])
    assert (config.seccomp_mode, config.hosts) == ("default", ("host-gateway h",))
    assert config.entrypoint is config.command is None
