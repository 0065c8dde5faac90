"""One commit gives the same files from Linux, from Git for Windows, from WSL and with the defaults of Git 3."""

import io
import os
import subprocess
import tarfile

import pytest

from shoal.cli.stacks.build_context import archive_parts, included, read_rules
from shoal.cli.stacks.files import read_file
from shoal.cli.stacks.git.checkout import read_checkout
from shoal.cli.stacks.git.view import GitView
from shoal.cli.stacks.losses.git_files import read_git_files
from shoal.cli.stacks.project_files.scanning import Form, Scan
from tests.unit.cli.stacks.test_scanning import RIGHT, commit, git, refuse_checkouts, sent, settings, write  # noqa: F401

FILES = {"compose.yaml": "a\nb\n", "site/en/index.html": "Welcome\n", "site/run.sh": "#!/bin/sh\necho\n"}
LINKS = {"site/index.html": "en/index.html", "site/default": "en", "site/home": "default/index.html", "now": "site"}


@pytest.fixture(params=["sha1", "sha256"])
def origin(request, tmp_path):
    folder = tmp_path / "origin"
    write(folder, FILES)
    for path, target in LINKS.items():
        (folder / path).symlink_to(target)
    (folder / "site/run.sh").chmod(0o755)
    commit(folder, {}, f"--object-format={request.param}")
    return folder


def windows_clone(origin, *more):
    git(origin.parent, "clone", "-c", "core.symlinks=false", "-c", "core.fileMode=false", *more, "origin", "clone")
    clone = origin.parent / "clone"
    subprocess.run(["chmod", "-R", "777", clone], check=True)
    return clone


def everything_sent(folder, mount):
    scans = [Scan(folder / mount, folder, form) for form in (Form.IMAGE, Form.WRITABLE)]
    assert all(scan.read() for scan in scans)
    parts = archive_parts(folder / "site", b"", read_rules(folder, None), GitView(folder / "site"))
    with tarfile.open(fileobj=io.BytesIO(b"".join(piece for _, piece in parts))) as archive:
        context = [(each.name, each.type, each.mode, each.linkname, each.size) for each in archive]
    small = Scan(folder / mount, folder, Form.ARCHIVE).entries()
    return [scan.files for scan in scans], small, context, read_file(str(folder / "site/home"))


@pytest.mark.parametrize("mount", ["site", "now"])
@pytest.mark.parametrize("system", ["WSL", "Windows", "a mask that hides programs"])
def test_links_and_modes_come_from_git(origin, monkeypatch, capsys, mount, system):
    expected, clone = everything_sent(origin, mount), windows_clone(origin)
    monkeypatch.setattr("shoal.cli.windows.IS_WINDOWS", system == "Windows")
    write(clone, {".env": "has a usual mode, as on a drive with metadata"})
    if "mask" in system:
        subprocess.run(["chmod", "-R", "a-x,go-w,a+X", clone], check=True)
    assert everything_sent(clone, mount) == expected
    assert not capsys.readouterr().err


def test_a_path_through_a_link_and_linked_rules_count(origin):
    (origin / "rules").write_text("run.sh\n")
    (origin / "site/.dockerignore").symlink_to("../rules")
    commit(origin, {})
    clone = windows_clone(origin)
    assert read_file(str(clone / "now/default/index.html")) == b"Welcome\n"
    assert "run.sh" not in dict(included(clone / "site", read_rules(clone / "site", None)))


def test_a_file_in_the_place_of_a_link_stays_a_file(origin):
    clone = windows_clone(origin)
    write(clone, {"site/index.html": "Hello"})
    assert read_file(str(clone / "site/index.html")) == b"Hello"


def test_modes_that_were_set_on_purpose_stay(origin):
    write(origin, {"site/key": "", "site/uploads/a": ""})
    git(origin, "config", "core.fileMode", "false")
    (origin / "site/key").chmod(0o600)
    subprocess.run(["chmod", "-R", "777", origin / "site/uploads"], check=True)
    scan = Scan(origin / "site", origin, Form.WRITABLE)
    assert scan.read()
    assert [scan.files[path][-3:] for path in ("key", "uploads", "uploads/a")] == ["600", "777", "777"]


def test_links_in_a_circle_are_refused(origin):
    (origin / "site/again").symlink_to(".")
    commit(origin, {})
    clone = windows_clone(origin)
    with pytest.raises(OSError, match="levels of symbolic links"):
        Scan(clone / "site", clone, Form.ARCHIVE).entries()


def test_converted_line_ends_are_no_edit(origin):
    clone = windows_clone(origin, "-c", "core.autocrlf=true")
    git(clone, "config", "--unset", "core.autocrlf")
    os.utime(clone / "compose.yaml", (1, 1))
    assert "compose.yaml" in git(clone, "--no-optional-locks", "status", "--porcelain")
    assert not read_checkout(str(clone)).has_uncommitted_files
    assert read_git_files(clone, ".", clone).edits == {}
    (clone / "compose.yaml").write_bytes(b"a\r\nc\r\n")
    commit(origin, {"compose.yaml": "a\nc\n"})
    (edit,) = read_git_files(clone, ".", clone).edits.values()
    assert edit.deployed == git(origin, "rev-parse", "HEAD:compose.yaml").strip(), "its later commit will explain it"


@pytest.mark.parametrize("form", Form)
@pytest.mark.parametrize("words", ["CR LF", "--chmod=+x"])
def test_a_script_that_cannot_run_is_named(origin, capsys, form, words):
    if words != "CR LF":
        (origin / "site/run.sh").chmod(0o644)
        commit(origin, {})
    sent(windows_clone(origin, "-c", f"core.autocrlf={words == 'CR LF'}"), form=form)
    (warning,) = capsys.readouterr().err.splitlines()
    assert "site/run.sh" in warning
    assert words in warning


def test_the_checkout_of_another_user_with_the_defaults_of_git_3(tmp_path, monkeypatch):
    shop = tmp_path / "shop"
    commit(shop, {".gitignore": "*.key\n", "site/Public.key": "", "site/index": ""})
    write(shop, {"site/dev.key": ""})
    git(shop, "config", "--global", "safe.bareRepository", "explicit")
    monkeypatch.setenv("GIT_DEFAULT_HASH", "sha256")
    refuse_checkouts(monkeypatch, shop)
    assert sent(shop) == RIGHT
