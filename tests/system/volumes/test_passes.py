"""Passes of the real rsync leave an exact copy, whatever happened to the files between them."""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import os
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import uvloop

from shoal.engine.volumes.transfer import changes, rsync
from shoal.engine.volumes.transfer.changes import usage_of
from shoal.errors import ShoalError
from tests.system.volumes import trees

pytestmark = [pytest.mark.root, pytest.mark.ci]
PASS_SECONDS = 30


async def pipe(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(ConnectionError):
        while data := await loop.sock_recv(source, 1 << 16):
            await loop.sock_sendall(target, data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


class Copy:
    def __init__(self, root: Path, is_local: bool) -> None:
        self.source, self.target, self._is_local = root / "it's 100% a:b", root / "co py%", is_local
        self.source.mkdir()
        self.target.mkdir()
        self._passes = rsync.Passes(self.source)

    def make_pass(self, is_last: bool = False, may_fail: bool = False) -> None:
        async def connect(sender: rsync.Channel) -> None:
            async def carry(receiver: rsync.Channel) -> None:
                await asyncio.gather(pipe(sender.reading, receiver.writing), pipe(receiver.reading, sender.writing))

            await rsync.receive(self.target, self.target.parent / "settings", carry)

        async def run() -> str:
            async with asyncio.timeout(PASS_SECONDS):
                if self._is_local:
                    return await self._passes.to_directory(self.target, is_last)
                return await self._passes.through(connect, usage_of(self.target).has_links, is_last)

        assert uvloop.run(run()) == "" or may_fail

    def assert_exact(self) -> None:
        self.make_pass(is_last=True)
        assert trees.describe(self.target) == trees.describe(self.source)


@pytest.fixture(params=["to another node", "on this node"])
def copy(request: pytest.FixtureRequest, tmp_path: Path) -> Copy:
    return Copy(tmp_path, request.param == "on this node")


@pytest.fixture
def no_margin(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the margin, all files of a test would count as changed, and no rule would be needed."""
    monkeypatch.setattr(changes, "MARGIN_NS", 0)


def after_tick(directory: Path) -> None:
    """Wait until timestamps, which come from a coarse clock, are later than the present."""
    probe, now_ns = directory.parent / "tick", changes.time.time_ns()
    while probe.touch() or probe.stat().st_ctime_ns <= now_ns:
        pass


@contextlib.contextmanager
def same_times(path: Path) -> Iterator[None]:
    before = path.stat()
    yield
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def test_everything_about_files_survives(copy: Copy) -> None:
    trees.plant(copy.source)
    copy.make_pass()
    for name in trees.ODD_NAMES:
        with same_times(copy.source / name):
            (copy.source / name).write_bytes(os.fsencode(name)[::-1].upper())
    copy.assert_exact()
    assert trees.has_hole(copy.target)


def overwrite(root: Path) -> None:
    with same_times(root / "a" / "file"):
        (root / "a" / "file").write_text("ONE")


def swap_directories(root: Path) -> None:
    for old, new in (("a", "c"), ("b", "a"), ("c", "b")):
        (root / old).rename(root / new)


def break_link(root: Path) -> None:
    (root / "second").unlink()
    (root / "second").write_text("other")


def change_kinds(root: Path) -> None:
    (root / "a" / "file").unlink()
    (root / "a").rmdir()
    (root / "a").write_text("a file now")
    (root / "first").unlink()
    (root / "first").mkdir()
    (root / "first" / "file").write_text("new")


@pytest.mark.usefixtures("no_margin")
@pytest.mark.parametrize("change", [overwrite, swap_directories, break_link, change_kinds])
def test_changes_that_sizes_and_times_do_not_show(copy: Copy, change: Callable[[Path], None]) -> None:
    for name, text in (("a", "one"), ("b", "two")):
        (copy.source / name).mkdir()
        (copy.source / name / "file").write_text(text)
        os.utime(copy.source / name / "file", (0, 0))
    (copy.source / "first").write_text("whole")
    os.link(copy.source / "first", copy.source / "second")
    after_tick(copy.source)
    copy.make_pass()
    after_tick(copy.source)
    change(copy.source)
    copy.assert_exact()


@pytest.mark.usefixtures("no_margin")
def test_a_write_to_a_mapped_page_that_was_dirty_before_the_pass(copy: Copy) -> None:
    (copy.source / "pages").write_bytes(bytes(mmap.PAGESIZE))
    with (copy.source / "pages").open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages[0] = 1
        after_tick(copy.source)
        copy.make_pass()
        after_tick(copy.source)
        pages[1] = 2
    copy.assert_exact()


def test_a_link_in_the_copy_leads_nowhere_else(copy: Copy, tmp_path: Path) -> None:
    (outside := tmp_path / "outside").mkdir()
    (copy.source / "way").symlink_to(outside)
    copy.make_pass()
    (copy.source / "way").unlink()
    (copy.source / "way").mkdir()
    (copy.source / "way" / "file").write_text("inside")
    copy.assert_exact()
    assert not list(outside.iterdir())


def test_a_missing_rsync_is_named(copy: Copy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    with pytest.raises(ShoalError, match=r"rsync is not installed on .*: apt install rsync"):
        copy.make_pass()


@pytest.mark.parametrize("is_local", [True, False])
def test_a_single_file_is_copied_by_its_content(tmp_path: Path, is_local: bool) -> None:
    source, place, ledgers = tmp_path / "-a:b", tmp_path / rsync.SINGLE_FILE, tmp_path / "ledgers"
    for directory in (place, ledgers):
        directory.mkdir()

    async def connect(sender: rsync.Channel) -> None:
        async def carry(receiver: rsync.Channel) -> None:
            await asyncio.gather(pipe(sender.reading, receiver.writing), pipe(receiver.reading, sender.writing))

        await rsync.receive(tmp_path / "unused", tmp_path / "settings", carry, [place, ledgers])

    (tmp_path / "unused").mkdir()
    source.touch(0o640)
    passes = rsync.passes_for(source)
    for text in ("one", "two"):
        source.write_text(text)
        os.utime(source, ns=(1, 1))
        is_last = text == "two"
        uvloop.run(passes.to_directory(place, is_last) if is_local else passes.through(connect, False, is_last))
    copy = place if is_local else place / rsync.SINGLE_FILE
    assert (copy.read_text(), copy.stat().st_mode) == ("two", source.stat().st_mode)
    uvloop.run(rsync.send_files(tmp_path, [source.name], ledgers.name, connect))
    assert [each.read_text() for each in ledgers.iterdir()] == ["two"]
