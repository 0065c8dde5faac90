"""Volumes through the stock docker command: those without a name, shared ones, filters, pruning, events."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest

from tests.waiting import wait_for

pytestmark = pytest.mark.root


def listed(docker, *filters):
    words = [word for each in filters for word in ("--filter", each)]
    return set(docker("volume", "ls", "-q", *words).split())


def test_volumes_without_a_name(daemon, docker):
    docker("import", "-c", "VOLUME /of-image", rootfs(daemon), "withvolume")
    docker("create", "--name", "box", "-v", "/own", "-v", "named:/named", "withvolume", "sh", "-c", "echo x >/own/x")
    # they are there before the container runs
    mounts = {mount["Destination"]: mount for mount in json.loads(docker("inspect", "box"))[0]["Mounts"]}
    assert set(mounts) == {"/own", "/named", "/of-image"}
    own = mounts["/own"]["Name"]
    assert listed(docker) == {own, "named", mounts["/of-image"]["Name"]}
    assert mounts["/own"]["Source"] == docker("volume", "inspect", own, "--format", "{{.Mountpoint}}").strip()
    labels = json.loads(docker("volume", "inspect", own))[0]["Labels"]
    assert labels == {"com.docker.volume.anonymous": ""}
    docker("start", "-a", "box")
    refused = docker("volume", "rm", own, check=False)
    assert f"remove {own}: volume is in use" in refused
    # another container keeps what it takes over
    read = ("run", "-d", "--name", "second", "--volumes-from", "box:ro", "busybox")
    docker(*read, "sh", "-c", "cat /own/x; touch /own/y; sleep 1000")
    wait_for(lambda: "Read-only file system" in docker_logs(daemon, "second"), "it reads and cannot write")
    assert docker_logs(daemon, "second").startswith("x\n")
    docker("rm", "-v", "box")
    assert listed(docker) == {own, "named", mounts["/of-image"]["Name"]}
    docker("rm", "-f", "second")
    assert listed(docker) == {own, "named", mounts["/of-image"]["Name"]}, "only -v removes anonymous volumes"
    docker("volume", "prune", "-f")
    assert listed(docker) == {"named"}
    docker("rm", "-f", "-v", docker("run", "-d", "withvolume", "sleep", "1000").strip())
    assert listed(docker) == {"named"}
    docker("volume", "rm", "named")
    docker("rmi", "withvolume")


def test_volumes_of_another_container_are_not_hidden(daemon, docker):
    docker("run", "--name", "first", "-v", "/data", "busybox", "sh", "-c", "echo kept >/data/file")
    found = docker("run", "--rm", "--volumes-from", "first", "-v", "/data", "busybox", "cat", "/data/file")
    assert found == "kept\n"
    docker("volume", "create", "other")
    listing = docker("run", "--rm", "--volumes-from", "first", "-v", "other:/data", "busybox", "ls", "/data")
    assert listing == "", "a mount that was requested comes first"
    docker("run", "--name", "second", "-v", "/data", "busybox", "sh", "-c", "echo later >/data/file")
    both = ("--volumes-from", "first", "--volumes-from", "second")
    assert docker("run", "--rm", *both, "busybox", "cat", "/data/file") == "later\n"
    docker("rm", "-v", "first", "second")
    docker("volume", "rm", "other")


def test_new_volumes_are_filled_from_the_image_once(daemon, docker):
    docker("run", "--name", "made", "busybox", "sh", "-c", "mkdir /data; echo seed >/data/file")
    docker("commit", "made", "seeded")
    # before the container starts, for those that use its volume
    docker("create", "--name", "holder", "-v", "shared:/data", "seeded", "rm", "/data/file")
    assert docker("run", "--rm", "--volumes-from", "holder", "busybox", "cat", "/data/file") == "seed\n"
    assert docker("run", "--rm", "-v", "shared:/other", "busybox", "cat", "/other/file") == "seed\n"
    # what was deleted stays deleted
    docker("start", "-a", "holder")
    docker("start", "-a", "holder", check=False)
    assert docker("run", "--rm", "-v", "shared:/other", "busybox", "ls", "/other") == ""
    assert docker("run", "--rm", "--volumes-from", "holder", "seeded", "ls", "/data") == ""
    refused = docker("run", "-v", "/tmp:/data:nocopy", "seeded", "true", check=False)
    assert "invalid mode: nocopy" in refused
    docker("rm", "made", "holder")
    docker("volume", "rm", "shared")
    docker("rmi", "seeded")


def rootfs(daemon):
    path = daemon.root / "rootfs.tar"
    daemon.docker("create", "--name", "source", "busybox", "true")
    daemon.docker("export", "-o", str(path), "source")
    daemon.docker("rm", "source")
    return str(path)


def docker_logs(daemon, name):
    done = daemon.docker("logs", name)
    return done.stdout + done.stderr


def test_filters_and_pruning(daemon, docker):
    docker("volume", "create", "--label", "a=1", "first")
    docker("volume", "create", "second")
    unnamed = docker("volume", "create").strip()
    docker("create", "--name", "user", "-v", "first:/x", "busybox", "true")
    assert listed(docker, "dangling=true") == {"second", unnamed}
    assert listed(docker, "dangling=false") == {"first"}
    assert listed(docker, "label=a=1") == listed(docker, "name=fir") == {"first"}
    assert listed(docker, "driver=local") == {"first", "second", unnamed}
    assert listed(docker, "driver=other") == set()
    assert unnamed in docker("volume", "prune", "-f")
    assert listed(docker) == {"first", "second"}
    docker("rm", "user")
    said = docker("volume", "prune", "-af", "--filter", "label!=a")
    assert "second" in said
    assert listed(docker) == {"first"}
    docker("volume", "prune", "-af")
    assert listed(docker) == set()


def test_events(daemon, docker):
    since = daemon.request("GET", "/info")[1]["SystemTime"]
    docker("volume", "create", "told")
    docker("run", "--rm", "-v", "told:/told", "-v", "/unnamed", "busybox", "true")
    docker("volume", "rm", "told")
    until = daemon.request("GET", "/info")[1]["SystemTime"]
    words = ("events", "--since", since, "--until", until, "--filter", "type=volume", "--format", "{{json .}}")
    told = [json.loads(line) for line in docker(*words).splitlines()]
    of_named = [event for event in told if event["Actor"]["ID"] == "told"]
    assert [event["Action"] for event in of_named] == ["create", "mount", "unmount", "destroy"]
    attributes = of_named[1]["Actor"]["Attributes"]
    assert (attributes["destination"], attributes["driver"], attributes["read/write"]) == ("/told", "local", "true")
    others = [event["Action"] for event in told if event not in of_named]
    assert others == ["create", "mount", "unmount", "destroy"]
    assert {event["scope"] for event in told} == {"local"}


def test_volumes_are_filled_and_backed_up_through_a_container_that_does_not_run(daemon, docker, tmp_path):
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "new").write_text("new\n")
    bound = tmp_path / "bound"
    bound.mkdir()
    mounts = ("-v", "pages:/www", "-v", f"{bound}:/srv/bound", "-v", "fixed:/fixed:ro")
    docker("create", "--name", "filler", *mounts, "busybox", "true")
    assert docker("cp", f"{tmp_path}/site/.", "filler:/www") == ""
    assert docker("cp", f"{tmp_path}/site", "filler:/srv/bound") == ""
    assert (bound / "site" / "new").read_text() == "new\n"
    refused = docker("cp", f"{tmp_path}/site", "filler:/fixed", check=False)
    assert "read-only" in refused
    # with what the image has there, as if it had been started before
    listing = docker("run", "--rm", "-v", "pages:/data", "busybox", "ls", "/data").split()
    assert {"new"} < set(listing)
    assert docker("cp", "filler:/www/.", str(tmp_path / "saved")) == ""
    assert {path.name for path in (tmp_path / "saved").iterdir()} == set(listing)
    # the container's own files hold none of it, and nothing stays mounted
    docker("export", "-o", str(tmp_path / "bare.tar"), "filler")
    with tarfile.open(tmp_path / "bare.tar") as archive:
        assert "www/new" not in archive.getnames()
    assert str(bound) not in Path("/proc/self/mountinfo").read_text()
    docker("rm", "filler")
    docker("volume", "rm", "pages", "fixed")


def test_removing_a_bound_volume_keeps_the_files_of_its_directory(daemon, docker):
    source = daemon.root / "on-the-same-filesystem"
    (source / "precious").mkdir(parents=True)
    docker("volume", "create", "-o", "type=none", "-o", "o=bind", "-o", f"device={source}", "bound")
    users = [docker("run", "-d", "-v", "bound:/v", "busybox", "sleep", "600").strip() for _ in range(3)]
    for user in users:
        docker("rm", "-f", user)
    assert "bound" not in docker("volume", "prune", "-af")
    docker("volume", "rm", "bound")
    assert (source / "precious").exists()


def test_a_failed_mount_does_not_show_the_password(docker):
    docker("volume", "create", "-o", "type=nosuch", "-o", "o=user=me,password=se,,cret,ro", "-o", "device=x", "share")
    assert "o=user=me,password=********,ro" in docker("run", "--rm", "-v", "share:/v", "busybox", "true", check=False)
    docker("volume", "rm", "share")
