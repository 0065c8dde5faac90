"""The daemon as a process: what it keeps over kill -9, and that nothing is left of it."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest

from shoal.client.connection import Client
from tests.system.daemon import running_daemon
from tests.system.left import left_on_machine
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def create_service(daemon, name="web", replicas=2):
    spec = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Args": ["httpd", "-f", "-p", "80", "-h", "/www"],
                                           "StopGracePeriod": 0}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
    }  # fmt: skip
    status, answer = daemon.request("POST", "/services/create", spec)
    assert status == 201, answer
    wait_for(lambda: running_tasks(daemon, name) == replicas, "replicas run")


def running_tasks(daemon, name):
    _, tasks = daemon.request("GET", f'/tasks?filters={{"service":["{name}"],"desired-state":["running"]}}')
    return sum(task["Status"]["State"] == "running" for task in tasks)


def fetch(daemon):
    return daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8080", check=False).stdout


def test_service_outlives_daemon_that_is_killed():
    with running_daemon() as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        assert (
            daemon.request("POST", "/swarm/init", {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"})[0]
            == 200
        )
        create_service(daemon)
        before = {container["Id"] for container in daemon.request("GET", "/containers/json")[1]}
        assert fetch(daemon) == "hello\n"
        daemon.kill()
        assert fetch(daemon) == "hello\n"
        daemon.start()
        wait_for(lambda: running_tasks(daemon, "web") == 2, "the tasks are known again")
        assert {container["Id"] for container in daemon.request("GET", "/containers/json")[1]} == before
        assert fetch(daemon) == "hello\n"
    assert left_on_machine(daemon_id, daemon.root) == []
    assert daemon.netns not in subprocess.run(["ip", "netns"], capture_output=True, text=True, check=True).stdout


def test_nothing_is_left_of_a_daemon_that_is_killed_for_good():
    with running_daemon() as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        assert (
            daemon.request("POST", "/swarm/init", {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"})[0]
            == 200
        )
        create_service(daemon)
        daemon.kill()
    assert left_on_machine(daemon_id, daemon.root) == []


def test_the_proxy_for_ipv6_has_a_cgroup_of_its_own():
    """A service manager that ends the daemon's cgroup ends no connections."""
    with running_daemon() as daemon:
        daemon.import_busybox()
        daemon_id = (daemon.data_root / "daemon-id").read_text()
        groups = [
            Path("/sys/fs/cgroup", place, f"shoal-keeper-{daemon_id}", "proxy", "cgroup.procs")
            for place in ("", "systemd")
        ]
        daemon.docker("run", "-d", "--name", "web", "-p", "8080:80", "busybox", "sleep", "1000")
        found = wait_for(lambda: [line for path in groups if path.exists() for line in path.read_text().split()], "it")
        assert b"shoal.network.proxy.process" in Path(f"/proc/{found[0]}/cmdline").read_bytes()
        daemon.docker("rm", "-f", "web")
        wait_for(lambda: not any(path.exists() for path in groups), "the end of the proxy")


def test_a_forced_new_swarm_takes_the_given_settings_and_keeps_the_others():
    def settings():
        spec = daemon.request("GET", "/swarm")[1]["Spec"]
        history = spec["Orchestration"]["TaskHistoryRetentionLimit"]
        return spec["EncryptionConfig"]["AutoLockManagers"], history, spec["Dispatcher"]["HeartbeatPeriod"] // 10**9

    with running_daemon() as daemon:
        init = ("swarm", "init", "--advertise-addr", "127.0.0.1")
        daemon.docker(*init, "--task-history-limit", "2", "--dispatcher-heartbeat", "7s")
        assert (
            "SWMKEY-" in daemon.docker(*init, "--force-new-cluster", "--autolock", "--task-history-limit", "0").stdout
        )
        assert settings() == (True, 0, 7)
        daemon.shoal(*init, "--force-new-cluster")
        daemon.docker(*init, "--force-new-cluster")
        assert settings() == (True, 0, 7)


def test_info_tells_what_is_so_on_this_host():
    with running_daemon() as daemon:
        forwarding = ["nsenter", f"--net=/run/netns/{daemon.netns}", "tee", "/proc/sys/net/ipv4/ip_forward"]
        for value in (0, 1):
            subprocess.run(forwarding, input=str(value), text=True, check=True, capture_output=True)
            assert get(daemon, "/info")["IPv4Forwarding"] is bool(value)
        with contextlib.closing(Client(daemon.host).follow("/events")):
            wait_for(lambda: get(daemon, "/info")["NEventsListener"] == 1, "the listener is counted")
        wait_for(lambda: get(daemon, "/info")["NEventsListener"] == 0, "it has left")
        assert get(daemon, "/info")["DriverStatus"][0] != ["Backing Filesystem", "<unknown>"]


def test_a_strict_umask_of_the_host_does_not_reach_containers():
    with contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o077))
        daemon = stack.enter_context(running_daemon())
        daemon.import_busybox()
        run = ("docker", "run", "--rm", "--init", "--user", "1000", "--volume", "data:/data", "busybox")
        modes = daemon.execute(*run, "stat", "-c", "%a", "/", "/data", "/etc/hosts", "/etc/resolv.conf").stdout
        assert modes.split() == ["755", "755", "644", "644"]
