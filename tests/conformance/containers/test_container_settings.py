"""The daemon's settings for containers, as dockerd has them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.system.daemon import running_daemon

pytestmark = pytest.mark.root


def test_log_driver_and_limits_of_the_daemon_apply_to_containers():
    flags = ("--log-driver", "local", "--log-opt", "max-size=1m", "--default-ulimit", "nofile=400:500")
    with running_daemon(*flags) as daemon:
        daemon.import_busybox()
        assert daemon.docker("info", "--format", "{{.LoggingDriver}}").stdout == "local\n"
        printed = daemon.docker("run", "--name", "one", "busybox", "sh", "-c", "ulimit -Sn; ulimit -Hn").stdout
        assert printed.split() == ["400", "500"]
        assert daemon.docker("logs", "one").stdout.split() == ["400", "500"]
        logged = daemon.docker("inspect", "--format", "{{json .HostConfig.LogConfig}}", "one").stdout
        assert logged == '{"Type":"local","Config":{"max-size":"1m"}}\n'
        own = ("--log-driver", "json-file", "--ulimit", "nofile=600")
        assert daemon.docker("run", "--name", "two", *own, "busybox", "sh", "-c", "ulimit -Hn").stdout == "600\n"
        assert daemon.docker("inspect", "--format", "{{.HostConfig.LogConfig}}", "two").stdout == "{json-file map[]}\n"


def test_security_cgroup_and_stop_timeout_of_the_daemon_apply_to_containers(tmp_path):
    profile = tmp_path / "profile.json"
    refused = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refused]}))
    flags = (
        *("--no-new-privileges", "--seccomp-profile", str(profile), "--cgroup-parent=shoal-tenants"),
        *("--default-stop-timeout=0", "--metrics-addr=127.0.0.1:9324", "--live-restore"),
    )
    with running_daemon(*flags) as daemon:
        daemon.import_busybox()
        show = ("busybox", "sh", "-c", "grep NoNewPrivs /proc/self/status; mkdir /new || echo refused")
        run = ("run", "--rm")
        assert f"profile={profile}" in daemon.docker("info", "--format", "{{.SecurityOptions}}").stdout
        assert daemon.docker(*run, *show).stdout.split() == ["NoNewPrivs:", "1", "refused"]
        own = ("--security-opt", "no-new-privileges=false", "--security-opt", "seccomp=unconfined")
        assert daemon.docker(*run, *own, *show).stdout.split() == ["NoNewPrivs:", "0"]
        daemon.docker("run", "-d", "--name", "deaf", "busybox", "sh", "-c", "trap '' TERM; while :; do sleep 1; done")
        pid = daemon.docker("inspect", "--format", "{{.State.Pid}}", "deaf").stdout.strip()
        assert "/shoal-tenants/" in Path(f"/proc/{pid}/cgroup").read_text()
        daemon.docker("stop", "deaf")
        # SIGKILL at once
        assert daemon.docker("inspect", "--format", "{{.State.ExitCode}}", "deaf").stdout == "137\n"
        daemon.docker("rm", "deaf")
        assert "# TYPE" in daemon.execute("curl", "-sS", "http://127.0.0.1:9324/metrics").stdout
        assert "not found" in daemon.execute("curl", "-sS", "http://127.0.0.1:9324/containers/json").stdout
    # the daemon leaves the parent alone, as it may be the administrator's
    for parent in (*Path("/sys/fs/cgroup").glob("shoal-tenants"), *Path("/sys/fs/cgroup").glob("*/shoal-tenants")):
        parent.rmdir()
