"""From the user's folder to the archive that BuildKit gets, by way of the context that the node has kept."""

import gzip
import os
import random
import shutil
import tarfile
from types import SimpleNamespace

import pytest

from shoal.builder import context_expansion, kept_contexts
from shoal.builder.context_expansion import expand, known_digests
from shoal.builder.kept_contexts import ARCHIVE, INDEX, KeptContexts
from shoal.cli import windows
from shoal.cli.stacks.build_context import archive_parts, read_rules
from shoal.cli.stacks.git.view import GitView
from shoal.core.build.cache import CacheRecord, PruneOptions, contexts_to_prune
from shoal.core.build.context_delta import KNOWN, NEW, PIECE_BYTES, RECORD, digest_of, encode_delta
from shoal.errors import Conflict, InvalidArgument, ShoalError


class Project:
    def __init__(self, root):
        self.root, self.source, self.kept = root, root / "app", KeptContexts(root / "kept")
        self.folder = self.kept.folder((), "web")
        (self.source / "ü").mkdir(parents=True)
        for name, size in (("empty", 0), ("large", 2 * PIECE_BYTES + 1), ("ü/" + "n" * 200, 512), ("z", 7)):
            (self.source / name).write_bytes(random.Random(size).randbytes(size))

    def delta(self, digests=None):
        parts = archive_parts(
            self.source, b"FROM x", read_rules(self.source, self.source / "Dockerfile"), GitView(self.source)
        )
        return b"".join(encode_delta(parts, known_digests(self.folder) if digests is None else digests))

    def receive(self, delta):
        (self.root / "delta").write_bytes(delta)
        (self.root / "whole").unlink(missing_ok=True)
        with tarfile.open(expand(self.folder, self.root / "delta", self.root / "whole").path) as archive:
            return {
                each.name[8:]: (each.mode, each.mtime, each.linkname or archive.extractfile(each).read())
                for each in archive
                if each.name.startswith("context/") and not each.isdir()
            }

    def files(self):
        return {
            str(each.relative_to(self.source)): (
                each.lstat().st_mode & 0o7777,
                int(each.lstat().st_mtime),
                str(each.readlink()) if each.is_symlink() else each.read_bytes(),
            )
            for each in self.source.rglob("*")
            if each.is_symlink() or each.is_file()
        }


@pytest.fixture
def project(tmp_path):
    made = Project(tmp_path)
    assert made.receive(made.delta()) == made.files()
    return made


def test_a_fresh_checkout_with_changes_sends_only_those(project):
    (project.source / "large").rename(project.source / "ü/moved").chmod(0o755)
    (project.source / "z").write_text("changed")
    for path in project.source.rglob("*"):
        os.utime(path, (5, 5))
    (project.source / "outside").symlink_to(project.root)
    assert len(delta := project.delta()) < 1000
    assert project.receive(delta) == project.files()


@pytest.mark.parametrize("name", [ARCHIVE, INDEX])
@pytest.mark.parametrize("damage", [os.unlink, lambda path: path.write_bytes(bytes(path.stat().st_size))])
def test_a_damaged_copy_is_never_built_from(project, name, damage):
    delta = project.delta()
    damage(project.folder / name)
    with pytest.raises(Conflict):
        project.receive(delta)
    assert project.receive(project.delta(b"")) == project.files()


@pytest.mark.parametrize("record", [(KNOWN, 0), (KNOWN, -1), (NEW, -1), (NEW, 5), (9, 0), None])
def test_an_invalid_difference_leaves_the_copy_alone(project, record):
    before = known_digests(project.folder)
    with pytest.raises(InvalidArgument, match="incomplete or damaged"):
        project.receive(gzip.compress(digest_of(b"") + RECORD.pack(*record)) if record else project.delta()[:-9])
    assert known_digests(project.folder) == before


def test_the_expanded_size_is_limited(project, monkeypatch):
    monkeypatch.setattr(context_expansion, "MAX_EXPANDED_BYTES", PIECE_BYTES)
    with pytest.raises(InvalidArgument, match="dockerignore"):
        project.receive(project.delta())


def test_a_file_that_shrinks_is_an_error(project):
    parts = archive_parts(project.source, b"", read_rules(project.source, None), GitView(project.source))
    next(part for part in parts if part[0] == NEW)
    os.truncate(project.source / "large", 0)
    with pytest.raises(ShoalError, match="large changed while it was read"):
        list(parts)


def test_a_dockerfiles_own_list_goes_first_and_windows_has_its_own_ways(project, monkeypatch):
    monkeypatch.setattr(windows, "IS_WINDOWS", True)
    (project.source / ".dockerignore").write_text("z")
    (project.source / "Dockerfile.dockerignore").write_text("*ignore\r\nü\\n*\r\nlarge\r\n")
    assert {name: each[0] for name, each in project.receive(project.delta()).items()} == {"empty": 0o755, "z": 0o755}


@pytest.mark.parametrize("pattern", ["[", "a\\", "[z-a]"])
def test_a_malformed_pattern_sends_nothing(project, pattern):
    (project.source / ".dockerignore").write_text(pattern)
    with pytest.raises(InvalidArgument, match="no valid pattern"):
        project.delta()


@pytest.mark.parametrize("reason", ["none", "age", "size", "disk"])
def test_contexts_give_way(project, monkeypatch, reason):
    disk = SimpleNamespace(total=100, free=19 if reason == "disk" else 50)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    if reason == "age":
        os.utime(project.folder, (0, 0))
    if reason == "size":
        monkeypatch.setattr(kept_contexts, "MAX_BYTES", 1000)
    project.kept.trim()
    assert project.folder.exists() == (reason == "none")


@pytest.mark.parametrize(
    ("options", "removed"),
    [
        ({}, "012"),
        ({"unused_ns": 2}, "01"),
        ({"reserved_bytes": 20}, "0"),
        ({"max_used_bytes": 15}, "01"),
        ({"min_free_bytes": 5}, "0"),
        ({"filters": ("id~=1",)}, "1"),
    ],
)
def test_a_prune_follows_its_options(options, removed):
    records = [CacheRecord(id=str(each), size_bytes=10, last_used_at_ns=each) for each in range(3)]
    assert "".join(each.id for each in contexts_to_prune(records, PruneOptions(**options), 0, 3)) == removed
