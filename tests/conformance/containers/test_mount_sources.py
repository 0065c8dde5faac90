"""Mounts of images, and of parts of images and volumes, through the stock docker command."""

from __future__ import annotations

import json

import pytest

pytestmark = pytest.mark.root

# `out` and `far` lead out of the directory that is mounted
FILL = (
    "mkdir -p /made/inner /made/links; echo hello >/made/inner/greeting; echo word >/made/single;"
    "ln -s ../inner /made/links/in; ln -s / /made/links/out; ln -s ../../../../../ /made/links/far"
)


@pytest.fixture(scope="module")
def parts(daemon):
    """An image and a volume with the same content in /made."""
    daemon.docker("run", "--name", "maker", "busybox", "sh", "-c", FILL)
    daemon.docker("commit", "maker", "parts")
    daemon.docker("rm", "maker")
    daemon.docker("run", "--rm", "-v", "parts:/made", "busybox", "sh", "-c", FILL)
    yield
    daemon.docker("rmi", "-f", "parts")
    daemon.docker("volume", "rm", "parts")


@pytest.mark.usefixtures("parts")
def test_an_image_is_mounted_read_only(docker):
    mount = ("--mount", "type=image,source=parts,target=/seen")
    assert docker("run", "--rm", *mount, "busybox", "cat", "/seen/made/inner/greeting") == "hello\n"
    refused = docker("run", "--rm", *mount, "busybox", "touch", "/seen/made/new", check=False)
    assert "Read-only file system" in refused
    docker("create", "--name", "viewer", *mount, "busybox", "true")
    view = json.loads(docker("inspect", "viewer"))[0]
    (shown,) = view["Mounts"]
    assert (shown["Type"], shown["Name"], shown["Destination"], shown["RW"]) == ("image", "parts", "/seen", False)
    assert view["HostConfig"]["Mounts"][0]["Source"] == "parts"
    assert docker("cp", "viewer:/seen/made/single", "-")
    docker("rm", "viewer")


@pytest.mark.usefixtures("parts")
def test_the_files_of_an_image_stay_as_long_as_a_container_mounts_it(docker, tmp_path):
    docker(
        "create", "--name", "keeper", "--mount", "type=image,source=parts,target=/seen", "busybox", "ls", "/seen/made"
    )
    used = docker("rmi", "parts", check=False)
    assert "must force" in used
    assert "is using its referenced image" in used
    docker("save", "-o", str(tmp_path / "saved"), "parts")
    assert "Deleted: sha256:" in docker("rmi", "-f", "parts")
    assert docker("start", "-a", "keeper") == "inner\nlinks\nsingle\n"
    docker("load", "-i", str(tmp_path / "saved"))
    docker("rm", "keeper")


@pytest.mark.parametrize("kind", ["image", "volume"])
@pytest.mark.usefixtures("parts")
def test_a_part_is_mounted_and_nothing_outside_of_it(docker, kind):
    prefix = "made/" if kind == "image" else ""

    def show(part, *command):
        words = f"type={kind},source=parts,target=/part,{kind}-subpath={part}"
        return docker("run", "--rm", "--mount", words, "busybox", *command, check=False)

    assert show(f"{prefix}inner", "ls", "/part") == "greeting\n"
    assert show(f"{prefix}links/in", "ls", "/part") == "greeting\n"
    assert show(f"{prefix}single", "cat", "/part") == "word\n"
    assert "path concatenation escapes the base directory" in show(f"{prefix}links/out", "ls", "/part")
    assert "path concatenation escapes the base directory" in show(f"{prefix}links/far", "ls", "/part")
    assert "cannot access path nothing" in show("nothing", "ls", "/part")
    for outside in ("../../etc", f"{prefix}inner/../../..", "/etc"):
        assert "subpath must be a relative path within the volume" in show(outside, "ls", "/part")


def test_a_missing_image_is_named(docker):
    refused = docker("run", "--mount", "type=image,source=nosuch,target=/seen", "busybox", "true", check=False)
    assert "No such image: nosuch:latest: pull it first" in refused
