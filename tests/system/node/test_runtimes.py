"""Containers with other runtimes than the default, which they keep whatever the settings become."""

import json
import os
import signal

import pytest

from tests.system.daemon import running_daemon
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.fixture
def other(tmp_path):
    """A runtime that notes how it is called and leaves the work to runc."""
    program = tmp_path / "other"
    program.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\nexec runc "$@"\n')
    program.chmod(0o755)
    return program


def calls(program):
    """Return the operations that the runtime was called for."""
    path = program.with_name("calls")
    lines = path.read_text().splitlines() if path.exists() else []
    path.unlink(missing_ok=True)
    return [word for line in lines for word in line.split() if word in ("run", "exec", "update")]


def runtime_of(daemon, name):
    return daemon.request("GET", f"/containers/{name}/json")[1]["HostConfig"]["Runtime"]


def test_a_container_keeps_its_runtime(tmp_path, other):
    settings = tmp_path / "daemon.json"
    settings.write_text(json.dumps({"default-runtime": "runc"}))
    flags = ("--config-file", str(settings))
    with running_daemon(*flags, "--add-runtime", f"other={other}") as daemon:
        daemon.import_busybox()
        info = daemon.request("GET", "/info")[1]
        assert (info["DefaultRuntime"], info["Runtimes"]["other"]) == ("runc", {"path": str(other)})
        daemon.docker("run", "-d", "--name", "usual", "busybox", "sleep", "1000")
        assert (runtime_of(daemon, "usual"), calls(other)) == ("runc", [])
        daemon.docker("run", "-d", "--name", "special", "--runtime", "other", "busybox", "sleep", "1000")
        assert (runtime_of(daemon, "special"), calls(other)) == ("other", ["run"])

        settings.write_text(json.dumps({"default-runtime": "other"}))
        os.kill(daemon.pid, signal.SIGHUP)
        wait_for(lambda: daemon.request("GET", "/info")[1]["DefaultRuntime"] == "other", "the new default")
        daemon.restart()
        assert daemon.docker("exec", "special", "echo", "inside").stdout == "inside\n"
        daemon.docker("update", "--pids-limit", "50", "special")
        assert calls(other)[-2:] == ["exec", "update"]
        daemon.docker("restart", "-t", "0", "usual")
        daemon.docker("exec", "usual", "true")
        assert (runtime_of(daemon, "usual"), calls(other)) == ("runc", [])
        daemon.docker("run", "--rm", "busybox", "true")
        assert calls(other) == ["run"]
        assert "runtime of new containers" in daemon.shoal("doctor", check=False).stdout


def test_a_runtime_that_is_no_longer_configured(tmp_path, other):
    settings = tmp_path / "daemon.json"
    settings.write_text(json.dumps({"runtimes": {"other": {"path": str(other)}}}))
    with running_daemon("--config-file", str(settings)) as daemon:
        daemon.import_busybox()
        daemon.docker("run", "-d", "--name", "special", "--runtime", "other", "busybox", "sleep", "1000")
        settings.write_text("{}")
        daemon.restart()
        assert calls(other) == ["run"]
        # it was started with it
        daemon.docker("exec", "special", "true")
        assert calls(other) == ["exec"]
        daemon.docker("stop", "-t", "0", "special")
        for command in (("start", "special"), ("create", "--runtime", "other", "busybox")):
            refusal = daemon.docker(*command, check=False)
            assert refusal.returncode != 0
            assert "unknown or invalid runtime name: other" in refusal.stderr
