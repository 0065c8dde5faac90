"""What the API says about standalone containers: mounts, links, changed limits, and ill-timed requests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

pytestmark = pytest.mark.root

REALTIME = Path("/sys/fs/cgroup/cpu/cpu.rt_runtime_us")


def test_volumes_without_a_name_among_the_mounts(daemon):
    mounts = [{"Type": "volume", "Target": "/one/"}, {"Type": "volume", "Target": "/two", "ReadOnly": True}]
    body = {"Image": "busybox", "Cmd": ["true"], "Volumes": {"/three": {}}, "HostConfig": {"Mounts": mounts}}
    status, answer = daemon.request("POST", "/containers/create", body)
    assert status == 201, answer
    made = answer["Id"]
    shown = {each["Destination"]: each for each in daemon.request("GET", f"/containers/{made}/json")[1]["Mounts"]}
    assert {path: (each["Mode"], each["RW"]) for path, each in shown.items()} == {
        "/one": ("z", True), "/two": ("z", False), "/three": ("", True),
    }  # fmt: skip
    daemon.docker("rm", "-v", made)


def test_a_linked_container_is_found_by_its_alias(daemon, docker):
    docker("run", "-d", "--name", "store", "busybox", "sleep", "1000")
    docker("run", "-d", "--name", "first", "--link", "store:db", "busybox", "sleep", "1000")
    docker("rename", "first", "second")
    assert docker("inspect", "second/db", "--format", "{{.Name}}") == "/store\n"
    assert daemon.request("GET", "/containers/second/cache/json")[0] == 404
    docker("rm", "-f", "second", "store")


def test_disk_rates_are_shown_after_an_update(daemon, docker):
    device = next(
        (f"/dev/{path.name}" for path in Path("/sys/block").iterdir() if Path("/dev", path.name).exists()), ""
    )
    if not device:
        pytest.skip("no block device")
    docker("create", "--name", "slow", "--device-write-bps", f"{device}:1mb", "busybox", "true")
    rates = {"BlkioDeviceReadBps": [{"Path": device, "Rate": 5 << 20}], "BlkioDeviceWriteBps": []}
    assert daemon.request("POST", "/containers/slow/update", rates)[0] == 200
    shown = json.loads(docker("inspect", "slow"))[0]["HostConfig"]
    assert {name: shown[name] for name in rates} == rates
    docker("rm", "slow")


@pytest.mark.skipif(not REALTIME.exists(), reason="the kernel does not divide real-time among control groups")
def test_real_time(docker):
    docker("run", "-d", "--name", "fast", "--cpu-rt-runtime", "20000", "busybox", "sleep", "1000")
    shown = docker("inspect", "fast", "--format", "{{.HostConfig.CpuRealtimeRuntime}} {{.Id}} {{.State.Pid}}").split()
    groups = dict(line.split(":")[1:] for line in Path(f"/proc/{shown[2]}/cgroup").read_text().splitlines())
    place = next(path for names, path in groups.items() if "cpu" in names.split(","))
    assert shown[0] == "20000"
    assert (REALTIME.parent / place.strip("/") / REALTIME.name).read_text() == "20000\n"
    too_much = docker("run", "--rm", "--cpu-rt-runtime", "990000", "busybox", "true", check=False)
    assert "this node can't reserve 101% of its processors for real-time" in too_much
    docker("rm", "-f", "fast")


def test_commands_in_containers_fail_early(daemon, docker):
    docker("run", "-d", "--name", "box", "busybox", "sleep", "1000")
    for user, text in (
        ("nobody-here", "unable to find user nobody-here: no matching entries in passwd file"),
        ("0:no-group", "unable to find group no-group: no matching entries in group file"),
    ):
        assert daemon.request("POST", "/containers/box/exec", {"Cmd": ["id"], "User": user}) == (400, {"message": text})
    command = daemon.request("POST", "/containers/box/exec", {"Cmd": ["sleep", "1000"], "Tty": True})[1]["Id"]
    assert daemon.request("POST", f"/exec/{command}/start", {"Detach": True, "Tty": True})[0] == 200
    docker("kill", "box")
    status, answer = daemon.request("POST", f"/exec/{command}/resize?h=5&w=5")
    assert (status, "is not running" in answer["message"]) == (409, True)
    docker("rm", "box")


def test_requests_without_content_and_checkpoints(daemon):
    assert daemon.request("POST", "/containers/create", b"") == (400, {"message": "invalid JSON: EOF"})
    status, answer = daemon.request("POST", "/containers/x/start?checkpoint=../outside")
    assert (status, answer["message"][:34]) == (400, 'invalid checkpoint ID "../outside"')


def test_images_for_other_platforms_and_their_identity(daemon):
    wanted = "%7B%22os%22:%22linux%22,%22architecture%22:%22s390x%22%7D"
    status, answer = daemon.request("GET", f"/images/busybox/json?platform={wanted}")
    assert status == 404
    assert "image with reference busybox:latest was found but its platform" in answer["message"]
    status, answer = daemon.request("GET", "/images/json?identity=1")
    assert (status, answer["message"]) == (400, "conflicting options: identity requires manifests=1")
