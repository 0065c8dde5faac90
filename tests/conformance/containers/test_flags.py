"""Flags of `docker run` and what depends on other containers, through the stock docker command."""

from __future__ import annotations

import json
import os
import signal

import pytest

from tests.system.left import cgroups_named
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SLEEP = ("busybox", "sleep", "1000")


@pytest.fixture(autouse=True)
def no_container_is_left(daemon):
    yield
    left = daemon.docker("ps", "-aq").stdout.split()
    if left:
        daemon.docker("rm", "-f", *left)


def inspected(daemon, name):
    return json.loads(daemon.docker("inspect", name).stdout)[0]


def output(daemon, *words):
    """Run a command in a new container and return what it printed, errors too."""
    done = daemon.docker("run", "--rm", *words, check=False)
    return (done.stdout + done.stderr).strip()


def test_missing_containers_are_not_taken_for_missing_images(daemon):
    for flags in (("--pid", "container:gone"), ("--volumes-from", "gone")):
        said = daemon.docker("run", "--rm", *flags, *SLEEP, check=False).stderr
        assert "No such container: gone" in said
        assert "Unable to find image" not in said
    # a network is shared from the start on only
    daemon.docker("create", "--name", "guest", "--network", "container:host", *SLEEP)
    assert "No such container: host" in daemon.docker("start", "guest", check=False).stderr
    daemon.docker("run", "-d", "--name", "host", *SLEEP)
    daemon.docker("start", "guest")
    assert daemon.docker("inspect", "nosuch", check=False).stderr.strip().lower() == "error: no such object: nosuch"


def test_the_id_is_written_to_a_file(daemon, tmp_path):
    file = tmp_path / "id"
    daemon.docker("run", "-d", "--cidfile", str(file), "--name", "known", *SLEEP)
    assert file.read_text() == inspected(daemon, "known")["Id"]


def test_a_reload_that_changes_nothing_leaves_containers_running(daemon):
    daemon.docker("run", "-d", "--name", "steady", *SLEEP)
    before = inspected(daemon, "steady")["State"]
    os.kill(daemon.pid, signal.SIGHUP)
    wait_for(lambda: "settings reloaded" in daemon.log(), "the daemon reads its settings again")
    assert inspected(daemon, "steady")["State"] == before


def test_killed_container_can_be_removed_at_once(daemon):
    for _ in range(5):
        daemon.docker("run", "-d", "--name", "short", *SLEEP)
        daemon.docker("kill", "short")
        daemon.docker("rm", "short")


def test_container_that_restarts_is_never_seen_as_exited(daemon):
    daemon.docker("run", "-d", "--name", "again", "--restart", "always", "busybox", "false")
    seen = set()
    for _ in range(150):
        seen.add(daemon.request("GET", "/containers/again/json")[1]["State"]["Status"])
    assert "exited" not in seen

    def refusal():
        return daemon.docker("rm", "again", check=False).stderr

    wait_for(lambda: "container is restarting" in refusal(), "it is refused between two starts, too")
    daemon.docker("kill", "again")
    assert inspected(daemon, "again")["State"]["Status"] == "exited"
    daemon.docker("rm", "again")


def test_state_tells_why_a_start_failed(daemon):
    daemon.docker("run", "-d", "--name", "first", "-p", "7890:80", *SLEEP)
    daemon.docker("create", "--name", "second", "-p", "7890:80", *SLEEP)
    assert "port is already allocated" in daemon.docker("start", "second", check=False).stderr
    assert "port is already allocated" in inspected(daemon, "second")["State"]["Error"]
    daemon.docker("rm", "-f", "first")
    daemon.docker("start", "second")
    assert inspected(daemon, "second")["State"]["Error"] == ""
    daemon.docker("pause", "second")
    assert "try unpause instead" in daemon.docker("start", "second", check=False).stderr


def test_running_commands_are_listed(daemon):
    daemon.docker("run", "-d", "--name", "busy", *SLEEP)
    assert inspected(daemon, "busy")["ExecIDs"] is None
    daemon.docker("exec", "-d", "busy", "sleep", "100")
    (exec_id,) = inspected(daemon, "busy")["ExecIDs"]
    assert daemon.request("GET", f"/exec/{exec_id}/json")[1]["Running"]
    made = daemon.request("POST", "/containers/busy/exec", {"Cmd": ["true"]})[1]["Id"]
    daemon.docker("kill", "busy")
    assert daemon.request("POST", f"/exec/{made}/start", {"Detach": True})[0] == 404


def test_ipc_modes(daemon):
    shm = ("busybox", "sh", "-c", "grep -c ' /dev/shm ' /proc/mounts")
    assert output(daemon, "--ipc", "none", *shm) == "0"
    daemon.docker("run", "-d", "--name", "donor", "--ipc", "shareable", "--shm-size", "9m", *SLEEP)
    daemon.docker("run", "-d", "--name", "closed", *SLEEP)
    daemon.docker("exec", "donor", "sh", "-c", "echo hi > /dev/shm/file")
    assert output(daemon, "--ipc", "container:donor", "busybox", "cat", "/dev/shm/file") == "hi"
    both = [daemon.docker("exec", "donor", "readlink", "/proc/1/ns/ipc").stdout.strip()]
    both.append(output(daemon, "--ipc", "container:donor", "busybox", "readlink", "/proc/self/ns/ipc"))
    assert both[0] == both[1]
    assert "non-shareable IPC" in output(daemon, "--ipc", "container:closed", *SLEEP)
    assert "No such container: gone" in output(daemon, "--ipc", "container:gone", *SLEEP)
    assert inspected(daemon, "donor")["HostConfig"]["IpcMode"] == "shareable"
    # clients of earlier versions can join any container
    body = {"Image": "busybox", "Cmd": ["sleep", "1000"]}
    made = daemon.request("POST", "/v1.39/containers/create?name=old", body)[1]
    assert inspected(daemon, made["Id"])["HostConfig"]["IpcMode"] == "shareable"


def test_cgroup_flags(daemon):
    group = ("busybox", "cat", "/proc/self/cgroup")
    parent = f"/shoal-test-{daemon.pid}"
    try:
        assert f":{parent}/" in output(daemon, "--cgroup-parent", parent, *group)
    finally:
        # as with Docker, it stays
        for left in cgroups_named(parent[1:]):
            left.rmdir()
    assert "/shoal-" not in output(daemon, "--cgroupns", "private", *group)
    write = ("busybox", "sh", "-c", "touch /sys/fs/cgroup/*/x 2>&1; mkdir /sys/fs/cgroup/pids/mine && echo made")
    assert "made" not in output(daemon, "--cgroupns", "private", *write)
    assert "made" in output(daemon, "--cgroupns", "private", "--security-opt", "writable-cgroups=true", *write)
    make = ("busybox", "sh", "-c", "mknod /n b 7 0 && head -c 0 /n && echo opened")
    assert "opened" not in output(daemon, *make)
    assert "opened" in output(daemon, "--device-cgroup-rule", "b 7:0 rwm", *make)


def test_hidden_paths_annotations_and_terminal_size(daemon):
    def run(**host):
        body = {"Image": "busybox", "Cmd": ["sh", "-c", "wc -c < /etc/passwd; stty size"], "Tty": True}
        made = daemon.request("POST", "/containers/create", body | {"HostConfig": host})[1]["Id"]
        daemon.docker("start", made)
        daemon.docker("wait", made)
        return made, daemon.docker("logs", made).stdout.splitlines()

    made, lines = run(ConsoleSize=[31, 91], Annotations={"org.example": "x"})
    assert (lines[0] != "0", lines[1]) == (True, "31 91")
    assert inspected(daemon, made)["HostConfig"]["Annotations"] == {"org.example": "x"}
    made, lines = run(MaskedPaths=["/etc/passwd"], ReadonlyPaths=[])
    assert lines[0] == "0"
    host = inspected(daemon, made)["HostConfig"]
    assert (host["MaskedPaths"], host["ReadonlyPaths"]) == (["/etc/passwd"], [])


def test_inspect_shows_what_was_sent_and_what_the_image_sets(daemon, tmp_path):
    lines = ("ENV A=1", "LABEL of=image", "EXPOSE 80", "USER 5", "WORKDIR /srv", "STOPSIGNAL SIGINT", "CMD sleep 1000")
    change = [word for line in lines for word in ("--change", line)]
    daemon.docker("create", "--name", "base", *SLEEP)
    daemon.docker("commit", *change, "base", "settled")
    flags = ("--tmpfs", "/t:size=1m", "-v", f"{tmp_path}:/b:z", "-v", "named:/n", "--security-opt", "no-new-privileges",
             "--userns", "host", "-p", "0.0.0.0:7891:80", "--dns", "1.1.1.1", "--label", "own=1")  # fmt: skip
    daemon.docker("create", "--name", "made", *flags, "settled")
    found = inspected(daemon, "made")
    config, host = found["Config"], found["HostConfig"]
    assert config["Env"][-1] == "A=1"
    assert (config["Labels"], config["User"], config["WorkingDir"]) == ({"of": "image", "own": "1"}, "5", "/srv")
    assert (config["ExposedPorts"], config["StopSignal"]) == ({"80/tcp": {}}, "SIGINT")
    assert config["Cmd"] == ["/bin/sh", "-c", "sleep 1000"]
    assert daemon.docker("ps", "-aq", "--filter", "label=of=image").stdout.split() == [found["Id"][:12]]
    assert (host["Tmpfs"], host["SecurityOpt"]) == ({"/t": "size=1m"}, ["no-new-privileges"])
    assert (host["UsernsMode"], host["Dns"]) == ("host", ["1.1.1.1"])
    assert host["PortBindings"] == {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "7891"}]}
    assert {mount["Destination"]: mount["Mode"] for mount in found["Mounts"]} == {"/b": "z", "/n": "z"}
    daemon.docker("rm", "made", "base")
    daemon.docker("volume", "rm", "named")
    daemon.docker("rmi", "settled")


def test_limits_are_changed(daemon):
    daemon.docker("run", "-d", "--name", "limited", "--pids-limit", "50", "--memory", "64m", *SLEEP)
    assert (
        "update the memoryswap at the same time"
        in daemon.docker("update", "--memory", "200m", "limited", check=False).stderr
    )
    daemon.docker("update", "--memory", "200m", "--memory-swap", "300m", "limited")
    daemon.docker("update", "--pids-limit", "-1", "limited")
    host = inspected(daemon, "limited")["HostConfig"]
    assert (host["Memory"], host["PidsLimit"]) == (200 << 20, 0)
    body = {"BlkioDeviceReadBps": [{"Path": "/dev/loop0", "Rate": 1 << 20}]}
    assert daemon.request("POST", "/containers/limited/update", body)[0] == 200
    limits = ("sh", "-c", "cat /sys/fs/cgroup/blkio/blkio.throttle.read_bps_device /sys/fs/cgroup/io.max 2>&-")
    assert str(1 << 20) in daemon.docker("exec", "limited", *limits, check=False).stdout


def test_events(daemon, tmp_path):
    begin = daemon.request("GET", "/info")[1]["SystemTime"]
    check = ("--health-cmd", "true", "--health-interval", "200ms")
    daemon.docker("run", "-d", "--name", "told", *check, *SLEEP)
    daemon.docker("save", "-o", str(tmp_path / "saved"), "busybox")
    wait_for(
        lambda: inspected(daemon, "told")["State"]["Health"]["Status"] == "healthy", "the first check has succeeded"
    )
    now = daemon.request("GET", "/info")[1]["SystemTime"]
    told = daemon.docker("events", "--until", now, "--format", "{{.Type}} {{.Action}}").stdout.splitlines()
    assert {"container create", "image save", "container exec_create: /bin/sh -c true", "container exec_die"} <= {*told}
    refused = daemon.docker("events", "--since", now, "--until", begin, check=False)
    assert "cannot be after" in refused.stderr
    # API 1.52 removed some fields, which programs still read
    wanted = f"events?until={now}&filters=%7B%22event%22%3A%5B%22save%22%5D%7D"
    for version in ("1.51", "1.55"):
        answer = json.dumps(daemon.request("GET", f"/v{version}/{wanted}")[1], separators=(",", ":"))
        assert '"status":"save"' in answer


def test_commands_in_containers(daemon):
    daemon.docker("run", "-dt", "--name", "box", "--user", "5:6", *SLEEP)
    held = ("grep", "CapEff", "/proc/self/status")
    plain = daemon.docker("exec", "-u", "0", "box", *held).stdout
    assert daemon.docker("exec", "-u", "0", "--privileged", "box", *held).stdout > plain
    assert "TERM" not in daemon.docker("exec", "box", "env").stdout
    assert "Invalid escape keys" in daemon.request(
        "POST", "/containers/box/exec", {"Cmd": ["true"], "DetachKeys": "ctrl-A,a"}
    )[1]["message"]  # fmt: skip
    assert "Invalid detach keys" in daemon.request("POST", "/containers/box/attach?detachKeys=ctrl-A,a")[1]["message"]


def test_owners_of_copied_files(daemon, tmp_path):
    (tmp_path / "file").write_text("x")
    daemon.docker("create", "--name", "box", "--user", "5:6", *SLEEP)
    daemon.docker("cp", "-a", str(tmp_path / "file"), "box:/file")
    daemon.docker("start", "box")
    assert daemon.docker("exec", "box", "stat", "-c", "%u %g", "/file").stdout == "5 6\n"
    missing = daemon.request("GET", "/containers/box/archive?path=/none")[1]["message"]
    assert missing == f"Could not find the file /none in container {inspected(daemon, 'box')['Id']}"


def test_flags_with_unusual_values(daemon):
    daemon.docker("run", "--name", "box", "--log-opt", "max-file=42", "busybox", "echo", "hi")
    assert daemon.docker("logs", "--tail", "word", "box").stdout == "hi\n"
    assert "invalid signal: SIG42" in daemon.docker("kill", "-s", "SIG42", "box", check=False).stderr
    assert "not a device node" in output(daemon, "--device", "/etc", "busybox", "true")
    assert "uids and gids must be in range" in output(daemon, "-u", "-1", "busybox", "true")
    assert "invalid mode: bar" in output(daemon, "--volumes-from", "box:bar", "busybox", "true")
    assert "/t" in output(daemon, "--tmpfs", "/t:shared", "busybox", "grep", " /t ", "/proc/mounts")
    daemon.request("POST", "/containers/create?name=empty", {"Image": "busybox", "Cmd": [""]})
    assert inspected(daemon, "empty")["Config"]["Cmd"] == [""]
    for body, text in (({}, "config cannot be empty"), ({"Env": []}, "no command specified")):
        assert text in daemon.request("POST", "/containers/create", body)[1]["message"]
