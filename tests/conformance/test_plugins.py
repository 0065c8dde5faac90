"""Plugins for volumes and logs, from `docker plugin install` to their removal, also when processes are killed."""

import json
import os
import shutil
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.core.build.protobuf import Message
from tests.doubles import plugin as program
from tests.system.registry import registry
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def write_plugin(directory, source=program, **changes):
    """Write a plugin that runs a module with the host's Python."""
    (directory / "rootfs").mkdir(parents=True)
    shutil.copy(source.__file__, directory / "rootfs" / "plugin.py")
    shared = sorted(path for path in {"/usr", "/lib", "/lib64", sys.base_prefix} if Path(path).exists())
    mounts = [{"source": path, "destination": path, "type": "bind", "options": ["rbind", "ro"]} for path in shared]
    state = {"name": "state", "source": "/nowhere", "destination": "/state", "settable": ["source"]}
    config = {
        "entrypoint": [
            str(Path(sys.executable).resolve()),
            "/plugin.py",
            "/run/docker/plugins/p.sock",
            "/state",
            "/mnt",
        ],
        "interface": {"socket": "p.sock", "types": ["docker.volumedriver/1.0", "docker.logdriver/1.0"]},
        "linux": {"capabilities": ["CAP_SYS_ADMIN"]},
        "mounts": [*mounts, {**state, "type": "bind", "options": ["rbind"]}],
        "env": [{"name": "DEBUG", "value": "0", "settable": ["value"]}, {"name": "FIXED", "value": "1"}],
        "propagatedmount": "/mnt",
    }
    (directory / "config.json").write_text(json.dumps(config | changes))
    return str(directory)


@pytest.fixture
def state(docker, tmp_path):
    """The directory of an enabled plugin `disks`."""
    docker("plugin", "create", "disks", write_plugin(tmp_path / "plugin"))
    docker("plugin", "set", "disks", f"state.source={tmp_path}")
    docker("plugin", "enable", "disks")
    yield tmp_path
    for listing, removal in (("ps -aq", "rm -f"), ("volume ls -q", "volume rm -f"), ("plugin ls -q", "plugin rm -f")):
        if found := docker(*listing.split()).split():
            docker(*removal.split(), *found)


def calls(state, method):
    return [body for name, body in map(json.loads, (state / "calls").read_text().splitlines()) if name == method]


def is_balanced(state):
    return sorted(each["ID"] for each in calls(state, "Mount")) == sorted(
        each["ID"] for each in calls(state, "Unmount")
    )


def logged(path):
    data, lines = path.read_bytes() if path.exists() else b"", []
    while data and len(data) >= (end := 4 + int.from_bytes(data[:4])):
        lines.append(Message.parse(data[4:end]).text(3))
        data = data[end:]
    return lines


def plugin_pid(daemon):
    return int(next(daemon.exec_root.glob("plugins/*/pid")).read_text())


def test_install_and_upgrade_from_a_registry(daemon, docker, tmp_path):
    with registry(tmp_path, netns=daemon.netns) as address:
        name = f"{address}/me/disks"
        for tag in "12":
            docker("plugin", "create", f"{name}:{tag}", write_plugin(tmp_path / tag, description=f"version {tag}"))
            docker("plugin", "push", f"{name}:{tag}")
            docker("plugin", "rm", f"{name}:{tag}")
        status, answer = daemon.request("POST", f"/plugins/pull?remote={name}:1", [])
        assert (status, "incorrect privileges" in answer["message"]) == (400, True)
        assert "docker plugin install" in docker("pull", f"{name}:1", check=False)
        said = docker("plugin", "install", "--alias=d", f"{name}:1", f"state={tmp_path}", "DEBUG=1", input="y\n")
        assert "capabilities: [CAP_SYS_ADMIN]" in said
        assert b"\0DEBUG=1\0" in Path(f"/proc/{plugin_pid(daemon)}/environ").read_bytes()
        assert "d:latest" in docker("info", "--format", "{{.Plugins.Volume}}")
        assert "disable plugin before setting" in docker("plugin", "set", "d", "DEBUG=2", check=False)
        assert "disable it first" in docker("plugin", "rm", "d", check=False)
        daemon.shoal("plugin", "disable", "d")
        assert "it has DEBUG, state" in docker("plugin", "set", "d", "FIXED=2", check=False)
        daemon.shoal("plugin", "upgrade", "--grant-all-permissions", "d", f"{name}:2")
        daemon.shoal("plugin", "enable", "d")
        daemon.shoal("plugin", "install", "--disable", "--alias=e", f"{name}:1", input="y\n")
    listing = ("plugin", "ls", "--format", "{{.Name}} {{.Description}} {{.Enabled}}")
    assert docker(*listing) == daemon.shoal(*listing).stdout == "d:latest version 2 true\ne:latest version 1 false\n"
    assert docker("plugin", "inspect", "-f", "{{.Settings.Env}}", "d") == "[DEBUG=1 FIXED=1]\n"
    daemon.shoal("plugin", "rm", "-f", "d", "e")
    assert list(daemon.data_root.glob("plugins/installed/*")) == []


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({}, "create it, or choose another: docker plugin set bad:latest state=PATH"),
        ({"mounts": [], "entrypoint": ["/missing"]}, "/missing"),
        ({"interface": {"socket": "s", "types": ["docker.authz/1.0"]}}, "plugins of type authz are not supported"),
    ],
)
def test_a_plugin_that_cannot_work_stays_disabled(docker, tmp_path, changes, text):
    docker("plugin", "create", "bad", write_plugin(tmp_path, **changes))
    assert text in docker("plugin", "enable", "bad", check=False)
    docker("plugin", "rm", "bad")


def test_life_of_a_volume(docker, state):
    docker("volume", "create", "-d", "disks", "-o", "size=10", "--label", "a=b", "data")
    assert calls(state, "Create") == [{"Name": "data", "Opts": {"size": "10"}}]
    docker("run", "--name=writer", "-v", "data:/etc", "busybox", "sh", "-c", "echo kept >/etc/file")
    assert {"file", "passwd"} <= {path.name for path in (state / "volumes/data").iterdir()}
    assert docker("inspect", "-f", "{{(index .Mounts 0).Driver}}", "writer") == "disks:latest\n"
    assert docker("volume", "inspect", "-f", "{{.Scope}} {{.Labels.a}} {{.Options.size}}", "data") == "global b 10\n"
    docker("cp", "writer:/etc/file", str(state))
    assert (state / "file").read_text() == "kept\n"
    wait_for(lambda: is_balanced(state), "an unmount for each mount")
    assert "must be unique" in docker("volume", "create", "-d", "local", "data", check=False)
    assert "in use by volume data" in docker("plugin", "disable", "disks", check=False)
    docker("rm", "writer")
    docker("run", "--rm", "--volume-driver=disks", "-v", "/anonymous", "busybox", "true")
    assert len(calls(state, "Remove")) == 1
    docker("volume", "prune", "-af")
    docker("volume", "rm", "data")
    assert not (state / "volumes/data").exists()


def test_no_local_volume_takes_the_place_of_one_whose_plugin_fails(daemon, docker, state):
    (state / "volumes/shared/from-another-node").mkdir(parents=True)
    run = ("run", "--rm", "-v", "shared:/v", "busybox", "ls", "/v")
    assert docker(*run) == "from-another-node\n"
    (state / "volumes").rename(state / "away")
    assert "no such volume in plugin disks:latest" in docker(*run, check=False)
    (state / "away").rename(state / "volumes")
    docker("plugin", "disable", "-f", "disks")
    daemon.restart()
    assert "run docker plugin enable disks" in docker(*run, check=False)
    docker("plugin", "enable", "disks")
    daemon.restart()
    assert docker(*run) == "from-another-node\n"


def test_removing_a_plugin_by_force_deletes_no_mounted_data(docker, state):
    docker("run", "-d", "--volume-driver=disks", "-v", "data:/etc", "busybox", "sleep", "600")
    docker("plugin", "rm", "-f", "disks")
    assert (state / "volumes/data/passwd").exists()


def test_a_container_that_exits_while_the_daemon_is_away_is_caught_up_with(daemon, docker, state):
    flags = ("--volume-driver=disks", "-v", "data:/v", "--log-driver=disks", "--log-opt=url=x")
    docker(
        "run", "-d", "--name=late", *flags, "busybox", "sh", "-c", "until [ -e /v/go ]; do usleep 9999; done; echo bye"
    )
    pid = plugin_pid(daemon)
    daemon.kill()
    (state / "volumes/data/go").touch()
    wait_for(lambda: logged(state / "late.log") == ["bye"], "the line")
    daemon.start()
    wait_for(lambda: is_balanced(state) and calls(state, "StopLogging"), "the plugin is told")
    assert plugin_pid(daemon) == pid


def test_a_mount_that_hangs_delays_nothing_else(docker, state):
    docker("volume", "create", "-d", "disks", "slow")
    os.mkfifo(state / "gate")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(docker, "run", "--rm", "-v", "slow:/v", "busybox", "echo", "late")
        with (state / "gate").open("w"):
            assert docker("run", "--rm", "-v", "quick:/v", "busybox", "echo", "quick") == "quick\n"
            assert docker("volume", "ls", "-q") == "quick\nslow\n"
        assert waiting.result() == "late\n"


def test_logs_arrive_completely_and_continue_after_a_crash_of_the_plugin(daemon, docker, state):
    assert "url is required" in docker("run", "--rm", "--log-driver=disks", "busybox", "true", check=False)
    flags = ("--log-driver=disks", "--log-opt=url=x")
    docker("run", "--name=burst", *flags, "busybox", "seq", "9000")
    wait_for(lambda: logged(state / "burst.log") == [str(number) for number in range(1, 9001)], "all lines")
    assert docker("logs", "--tail=1", "burst") == "9000\n"
    docker("run", "-d", "--name=long", *flags, "busybox", "sleep", "600")
    before = len(calls(state, "StartLogging"))
    os.kill(plugin_pid(daemon), signal.SIGKILL)
    wait_for(lambda: len(calls(state, "StartLogging")) > before, "the plugin is back")
    docker("exec", "long", "sh", "-c", "echo again >/proc/1/fd/1")
    wait_for(lambda: logged(state / "long.log") == ["again"], "the line")


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_a_task_waits_for_a_node_with_its_plugin(daemon, docker, state, mode):
    docker("plugin", "disable", "disks")
    wait_for(lambda: "disks" not in docker("node", "inspect", "self"), "the swarm knows")
    flags = (f"--mode={mode}", "--stop-grace-period=0s", "--mount=src={{.Service.Name}},dst=/etc,volume-driver=disks")
    created = daemon.docker("service", "create", "-d", "--name=db", *flags, "busybox", "sleep", "600")
    assert "install its plugin" in created.stderr
    wait_for(lambda: "missing plugin on 1 node" in docker("service", "ps", "--no-trunc", "db"), "the reason")
    docker("plugin", "enable", "disks")
    wait_for(lambda: "1/1" in docker("service", "ls"), "the task runs")
    assert (state / "volumes/db/passwd").exists()
    docker("service", "rm", "db")
    wait_for(lambda: not docker("ps", "-aq"), "the container is gone")
    assert is_balanced(state)


def test_exec_waits_for_a_start_in_progress(daemon, docker, state):
    docker("create", "--name=slow", "--volume-driver=disks", "-v", "data:/v", "busybox", "sleep", "600")
    os.mkfifo(state / "gate")
    with ThreadPoolExecutor() as pool:
        pool.submit(docker, "start", "slow")
        with (state / "gate").open("w"):
            waiting = pool.submit(daemon.request, "POST", "/containers/slow/exec", {"Cmd": ["true"]})
            assert docker("inspect", "-f", "{{.State.Status}}", "slow") == "created\n"
        assert waiting.result()[0] == 201
