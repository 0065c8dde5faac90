"""Commands on images of this node, through the stock docker command."""

from __future__ import annotations

import io
import json
import tarfile

import pytest

pytestmark = pytest.mark.root


@pytest.fixture(autouse=True)
def nothing_is_left(daemon):
    yield
    left = daemon.docker("ps", "-aq").stdout.split()
    if left:
        daemon.docker("rm", "-f", *left)
    for name in daemon.docker("images", "--format", "{{.Repository}}:{{.Tag}}").stdout.split():
        if not name.startswith("busybox:"):
            daemon.docker("rmi", name)


def inspected(daemon, name):
    return json.loads(daemon.docker("inspect", "--type", "image", name).stdout)[0]


def shown(daemon, template, *filters):
    words = [word for text in filters for word in ("--filter", text)]
    return daemon.docker("ps", "-a", "--no-trunc", "--format", template, *words).stdout.split()


def member(name, content=b""):
    info = tarfile.TarInfo(name)
    info.size = len(content)
    return info, io.BytesIO(content)


def test_commit_with_changes(daemon):
    daemon.docker("create", "--name", "first", "busybox", "true")
    daemon.docker("commit", "--change", "ENV PATH=/bin", "first", "mine:one")
    daemon.docker("create", "--name", "second", "mine:one")
    change = ("--change", "ENV PATH=/usr/bin:$PATH", "--change", "ONBUILD RUN true")
    daemon.docker("commit", *change, "second", "mine:two")
    config = inspected(daemon, "mine:two")["Config"]
    assert (config["Env"], config["OnBuild"]) == (["PATH=/usr/bin:/bin"], ["RUN true"])


def test_repositories_are_saved_whole(daemon, tmp_path):
    daemon.docker("tag", "busybox", "mine:one")
    daemon.docker("tag", "busybox", "mine:two")
    daemon.docker("save", "-o", str(tmp_path / "saved"), "mine")
    with tarfile.open(tmp_path / "saved") as archive:
        (entry,) = json.load(archive.extractfile("manifest.json"))
        times = {each.mtime for each in archive}
    assert sorted(entry["RepoTags"]) == ["mine:one", "mine:two"]
    assert len(times) == 1
    assert min(times) > 0
    before = inspected(daemon, "mine:one")["Metadata"]
    daemon.docker("load", "-i", str(tmp_path / "saved"))
    # a load gives the tag again, since another node may have taken it meanwhile
    assert inspected(daemon, "mine:one")["Metadata"] != before
    daemon.docker("create", "--name", "other", "busybox", "true")
    image = daemon.docker("commit", "other", "mine:one").stdout.strip()
    loaded = daemon.docker("load", "-i", str(tmp_path / "saved")).stdout
    assert f"The image mine:one already exists, renaming the old one with ID {image} to empty string" in loaded
    assert "mine:two already exists" not in loaded
    daemon.docker("rmi", image)


def test_archives_of_the_oldest_kind_are_loaded(daemon, tmp_path):
    with tarfile.open(tmp_path / "old", "w") as archive:
        files = {
            "a/json": {"id": "a", "created": "2015-01-02T03:04:05Z"},
            "b/json": {"id": "b", "parent": "a", "created": "2015-01-02T03:04:06Z", "config": {"Cmd": ["x"]}},
            "repositories": {"oldest": {"v1": "b"}},
        }
        for name, content in files.items():
            archive.addfile(*member(name, json.dumps(content).encode()))
        archive.addfile(*member("a/layer.tar"))
        archive.addfile(*member("b/layer.tar"))
    daemon.docker("load", "-i", str(tmp_path / "old"))
    found = inspected(daemon, "oldest:v1")
    assert (found["Config"]["Cmd"], len(found["RootFS"]["Layers"])) == (["x"], 2)


def test_import_of_nothing_and_for_other_platforms(daemon):
    daemon.docker("import", "--platform", "linux/sparc64", "-", "mine:empty", input="")
    assert inspected(daemon, "mine:empty")["Architecture"] == "sparc64"
    refused = daemon.docker("import", "--platform", "macos/arm64", "-", "mine:other", input="", check=False)
    assert "operating system is not supported" in refused.stderr
    refused = daemon.docker("pull", "--platform", "foobar", "busybox", check=False)
    assert "unknown operating system or architecture" in refused.stderr


def test_names_of_used_images(daemon):
    daemon.docker("tag", "busybox", "mine:used")
    daemon.docker("tag", "busybox", "mine:spare")
    daemon.docker("run", "-d", "--name", "user", "mine:used", "sleep", "1000")
    image = inspected(daemon, "busybox")["Id"]
    assert "cannot be forced" in daemon.docker("rmi", "-f", image, check=False).stderr
    daemon.docker("image", "prune", "-af")
    assert inspected(daemon, image)["RepoTags"] == ["mine:used"]
    assert "must force" in daemon.docker("rmi", "mine:used", check=False).stderr
    assert daemon.docker("rmi", "-f", "mine:used").stdout == "Untagged: mine:used\n"
    daemon.docker("tag", image, "busybox")
    assert "using digest algorithm as name" in daemon.docker("tag", "busybox", "sha256:x", check=False).stderr
    assert "image name cannot be blank" in daemon.docker("rmi", " ", check=False).stderr


def test_archives_for_other_platforms(daemon, tmp_path):
    daemon.docker("import", "--platform", "linux/sparc64", "-", "mine:sparc", input="")
    daemon.docker("save", "-o", str(tmp_path / "saved"), "mine:sparc")
    daemon.docker("rmi", "mine:sparc")
    load = ("load", "-i", str(tmp_path / "saved"), "--platform")
    assert "requested platform (linux/amd64) not found" in daemon.docker(*load, "linux/amd64", check=False).stderr
    assert "mine:sparc" in daemon.docker(*load, "linux/sparc64").stdout
    refused = daemon.docker("save", "--platform", "linux/arm64", "-o", str(tmp_path / "x"), "mine:sparc", check=False)
    assert "does not provide the specified platform (linux/arm64)" in refused.stderr


def test_removing_the_image_of_a_stopped_container(daemon):
    daemon.docker("create", "--name", "first", "busybox", "true")
    daemon.docker("commit", "--change", "ENV FROM=image", "first", "mine:gone")
    daemon.docker("run", "--name", "kept", "mine:gone", "sh", "-c", "echo written > /file")
    image = inspected(daemon, "mine:gone")["Id"]
    assert "must be forced" in daemon.docker("rmi", image, check=False).stderr
    assert f"Deleted: {image}" in daemon.docker("rmi", "-f", image).stdout
    assert image not in daemon.docker("images", "-aq", "--no-trunc").stdout
    assert shown(daemon, "{{.Image}}", "name=kept") == [image]
    # its files are complete, so it can start again and be committed
    daemon.docker("start", "kept")
    daemon.docker("cp", "kept:/file", "-")
    daemon.docker("commit", "kept", "mine:saved")
    assert daemon.docker("run", "--rm", "mine:saved", "sh", "-c", "cat /file; echo $FROM").stdout == "written\nimage\n"


def test_containers_of_an_image_and_of_those_built_on_it(daemon):
    daemon.docker("create", "--name", "first", "busybox", "true")
    daemon.docker("commit", "--change", "LABEL a=1", "first", "mine:one")
    daemon.docker("create", "--name", "second", "mine:one", "true")
    assert sorted(shown(daemon, "{{.Names}}", "ancestor=busybox")) == ["first", "second"]
    assert shown(daemon, "{{.Names}}", "ancestor=mine:one") == ["second"]
    assert shown(daemon, "{{.Names}}", "ancestor=nonexistent") == []
    # the name moves to another image
    image = inspected(daemon, "mine:one")["Id"]
    daemon.docker("tag", "busybox", "mine:one")
    assert shown(daemon, "{{.Image}}", "name=second") == [image]
    daemon.docker("rm", "second")
    daemon.docker("rmi", image)


def test_files_are_found_while_their_container_exits(daemon):
    daemon.docker("run", "--name", "brief", "-v", "/data", "busybox", "sh", "-c", ">/data/file; sleep 0.02")
    for _ in range(5):
        daemon.request("POST", "/containers/brief/start")
        assert {daemon.request("HEAD", "/containers/brief/archive?path=/data/file")[0] for _ in range(20)} == {200}
    daemon.docker("rm", "-fv", "brief")
