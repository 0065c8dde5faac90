"""A project and its folder on a node are edited at random. Nothing that a service has written is ever lost."""

import contextlib
import itertools
import os
import shutil
import tempfile
from pathlib import Path
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.stacks.project_files.scanning import Form, Scan
from shoal.core.project_files.signatures import BUCKET_COUNT, digest_of
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.model.containers.project_files import Filling, MountQuestion, SentFiles

PATHS = st.sampled_from(["a", "b", "a/x", "a/y", "c/d", "c/d/e"])
STEPS = st.one_of(
    st.tuples(st.just("release"), PATHS, st.sampled_from(["write", "write", "delete", "link"]), st.integers(0, 5)),
    st.tuples(st.just("serve"), PATHS, st.sampled_from(["write", "write", "delete", "link"])),
    st.tuples(st.just("roll_back"), st.integers(0, 9)),
    st.tuples(st.just("move")),
)


def files_of(root):
    return {
        str(each.relative_to(root)): f"-> {each.readlink()}" if each.is_symlink() else each.read_text()
        for each in root.rglob("*")
        if each.is_symlink() or each.is_file()
    }


def edit(root, path, how, text):
    for part in reversed(Path(path).parents[:-1]):
        if (root / part).is_symlink() or (root / part).is_file():
            (root / part).unlink()
        (root / part).mkdir(exist_ok=True)
    shutil.rmtree(root / path, ignore_errors=True)
    (root / path).unlink(missing_ok=True)
    if how != "delete":
        (root / path).symlink_to(text) if how == "link" else (root / path).write_text(text)


class History:
    def __init__(self, top):
        self.top, self.project, self.folder, self.outside = top, top / "project", top / "folder", top / "outside"
        self.mount = FilledMount(top, str(self.folder), "folder")
        self.releases, self.numbers, self.is_touched = [], itertools.count(1), False
        self.project.mkdir()
        self.outside.mkdir()
        self.release("first", "write", 9)

    def serve(self, path, how):
        self.is_touched = True
        edit(self.folder, path, how, str(self.outside) if how == "link" else f"service {next(self.numbers)}")

    def release(self, path, how, renames):
        edit(self.project, path, how, f"project-{next(self.numbers)}")
        scan = Scan(self.project, self.project, Form.WRITABLE)
        scan.read()
        question = MountQuestion(source="", name="", buckets=tuple(range(BUCKET_COUNT)), files=scan.files)
        if (answer := self.mount.answer(question)) and answer.conflicts:
            assert self.is_touched
            return
        copy = shutil.copytree(self.project, self.top / str(next(self.numbers)), symlinks=True)
        self.releases.append((copy, digest_of(scan.files)))
        if not renames:
            with mock.patch("os.rename", side_effect=OSError), contextlib.suppress(OSError):
                self.start(*self.releases[-1])
            self.start(*self.releases[-2])
            return
        self.start(*self.releases[-1])
        assert (
            files_of(self.folder).get(path) == files_of(copy).get(path) or how == "delete" or self.mount.ledger().left
        )

    def roll_back(self, number):
        self.start(*self.releases[number % len(self.releases)])

    def move(self):
        """The other node has no ledger."""
        shutil.rmtree(self.top / "project-files")
        self.start(*self.running)

    def start(self, origin, content):
        written = {path: text for path, text in files_of(self.folder).items() if "project-" not in text}
        files, self.running = SentFiles(name="folder", content=content), (origin, content)
        filling = Filling(target="/", files=files, image_id="", created_at_ns=next(self.numbers))
        try:
            self.mount.fill(filling, origin, (os.getuid(), os.getgid()), may_write=True)
        finally:
            assert written.items() <= files_of(self.folder).items()
            assert not list(self.outside.iterdir())
        assert self.is_touched or files_of(self.folder) == files_of(origin)


@given(st.lists(STEPS, min_size=4, max_size=14))
def test_no_byte_of_a_service_is_lost(steps):
    with tempfile.TemporaryDirectory() as top, mock.patch("shoal.lib.disk.syscalls.syncfs"), mock.patch("os.fsync"):
        history = History(Path(top))
        for name, *arguments in steps:
            getattr(history, name)(*arguments)
