"""The last pass gives rsync only what has changed, and the copy is exact whatever was written during the others."""

import contextlib
import mmap
import os
import random
import shutil
import tempfile
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.engine.volumes.transfer import changes, renames, rsync
from shoal.errors import ShoalError
from tests.system.volumes.test_passes import Copy, after_tick, same_times, swap_directories

pytestmark = pytest.mark.root
# two ticks of the coarsest kernel clock
MARGIN_NS = 20_000_000


@pytest.fixture
def runs(monkeypatch):
    """Notes the commands of rsync's senders, and runs each inside `around()`."""
    seen, started = SimpleNamespace(commands=[], around=contextlib.nullcontext), rsync.started

    @contextlib.asynccontextmanager
    async def noted(command, *arguments, **options):
        seen.commands += [] if "--server" in command else [command]
        with seen.around():
            async with started(command, *arguments, **options) as process:
                yield process

    monkeypatch.setattr(rsync, "started", noted)
    monkeypatch.setattr(changes, "MARGIN_NS", MARGIN_NS)
    return seen


def write(path, content):
    """All files have the same size and time, so rsync can't tell them apart."""
    path.write_bytes(content)
    os.utime(path, (0, 0))


def planted(root, is_local=True):
    copy = Copy(root, is_local)
    for number, folder in enumerate(["", "a", "b", "a/a", "a/b", "b/a", "b/b", "a/a/a", "b/a/a"]):
        (copy.source / folder).mkdir(exist_ok=True)
        for name in "xyz":
            write(copy.source / folder / name, f"{number}{name}".encode() * 4)
    end_ns = time.time_ns() + MARGIN_NS
    while time.time_ns() < end_ns:
        after_tick(copy.source)
    return copy


def assert_exact(copy, runs):
    """Return whether the last pass was a short one."""

    def directories(root):
        found = (root, *(each for each in root.rglob("*") if each.is_dir() and not each.is_symlink()))
        return {each.relative_to(root): (each.stat().st_mtime_ns, each.stat().st_mode) for each in found}

    runs.commands.clear()
    runs.around = contextlib.nullcontext
    copy.assert_exact()
    assert directories(copy.target) == directories(copy.source)
    return all("--files-from=-" in each for each in runs.commands)


class Writer:
    def __init__(self, root, seed, stack):
        self._root, self._chance, self._links = root, random.Random(seed), seed % 3 == 0
        with (root / "b/b/z").open("r+b") as file:
            self._pages = stack.enter_context(mmap.mmap(file.fileno(), 0))
        self._pages[0] = 0

    def _path(self, names):
        chance = self._chance
        return self._root.joinpath(*chance.choices("ab", k=chance.randrange(3)), chance.choice(names))

    def _swap(self, one, other):
        for old, new in ((one, self._root / "spare"), (other, one), (self._root / "spare", other)):
            old.rename(new)

    def _swap_for_a_moment(self, one, other):
        self._swap(one, other)
        time.sleep(self._chance.random() / 50)
        self._swap(one, other)

    def step(self):
        chance, file, folder, either = self._chance, self._path("xyw"), self._path("abc"), self._path("abxy")
        steps = [
            lambda: self._overwrite(file),
            lambda: self._pages.__setitem__(1, chance.randrange(256)),
            lambda: file.rename(self._path("xywc")),
            lambda: folder.rename(self._path("abcw")),
            lambda: self._swap(folder, self._path("ab")),
            lambda: self._swap_for_a_moment(folder, self._path("ab")),
            lambda: self._links and os.link(self._path("xyz"), self._path("wv"), follow_symlinks=False),
            lambda: either.chmod(chance.choice([0o700, 0o755])),
            lambda: os.setxattr(either, "user.note", chance.randbytes(2)),
            lambda: self._path("s").symlink_to(str(chance.random())),
            lambda: shutil.rmtree(folder / "a"),
            file.unlink,
            folder.mkdir,
        ]
        with contextlib.suppress(OSError):
            chance.choice(steps)()

    def _overwrite(self, file):
        with same_times(file.parent):
            file.touch()
        with file.open("r+b") as opened:
            opened.write(self._chance.randbytes(8))
        os.utime(file, (0, 0))

    @contextlib.contextmanager
    def writing(self):
        def run():
            while not stop.wait(self._chance.random() / 25):
                self.step()

        stop, thread = threading.Event(), threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def set_clock_back(monkeypatch):
    """To the survey, it is as if the clock went back by an hour whenever a file is written, and then forward again."""
    clock = SimpleNamespace(time_ns=lambda: time.time_ns() + 3600 * 10**9, monotonic_ns=time.monotonic_ns)
    monkeypatch.setattr(changes, "time", clock)


@pytest.mark.parametrize("seed", [*(pytest.param(each, marks=pytest.mark.ci) for each in range(4)), *range(4, 120)])
def test_random_writers_during_the_earlier_passes(tmp_path, runs, monkeypatch, seed):
    copy = planted(tmp_path, is_local=seed % 4 != 1)
    if seed % 5 == 2:
        monkeypatch.setattr(renames, "_SHARE_OF_LIMIT", 0)
    with contextlib.ExitStack() as stack, Writer(copy.source, seed, stack).writing():
        for _ in range(1 + seed % 2):
            with contextlib.suppress(ShoalError):
                copy.make_pass(may_fail=True)
    assert_exact(copy, runs)


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 20)])
def test_random_writes_while_the_clock_is_set_back(tmp_path, runs, monkeypatch, seed):
    copy = planted(tmp_path)
    with contextlib.ExitStack() as stack:
        writer = Writer(copy.source, seed, stack)
        after_tick(copy.source)
        set_clock_back(monkeypatch)
        runs.around = writer.writing
        copy.make_pass(may_fail=True)
        for _ in range(10):
            writer.step()
    assert_exact(copy, runs)


@pytest.mark.parametrize("share", [0.25, 0], ids=["watched", "without inotify"])
@pytest.mark.ci
def test_directories_that_were_swapped_only_while_rsync_ran(tmp_path, runs, monkeypatch, share):
    @contextlib.contextmanager
    def swapped():
        swap_directories(copy.source)
        yield
        swap_directories(copy.source)

    monkeypatch.setattr(renames, "_SHARE_OF_LIMIT", share)
    copy, runs.around = planted(tmp_path), swapped
    copy.make_pass()
    assert assert_exact(copy, runs)


@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.ci
def test_unchanged_files_are_left_alone_even_beside_hard_links(tmp_path, runs, monkeypatch, is_local):
    copy = planted(tmp_path, is_local)
    os.link(copy.source / "b/x", copy.source / "a/link")
    after_tick(copy.source)
    monkeypatch.setattr(changes, "MARGIN_NS", 0)
    copy.make_pass()
    before = (copy.target / "a/a/y").stat().st_ctime_ns
    for name in ("x", "b/b/x", "a/new", "a/a/new"):
        write(copy.source / name, b"12345678")
    assert assert_exact(copy, runs)
    assert (copy.target / "a/a/y").stat().st_ctime_ns == before


@pytest.mark.ci
def test_an_unknown_filesystem_is_compared_as_a_whole(tmp_path, runs, monkeypatch):
    monkeypatch.setattr(changes, "_LOCAL_FILESYSTEMS", frozenset())
    copy = planted(tmp_path)
    copy.make_pass()
    assert not assert_exact(copy, runs)


@pytest.mark.ci
def test_a_mapped_file_on_a_tmpfs(runs, monkeypatch):
    monkeypatch.setattr(changes, "MARGIN_NS", 0)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        copy = planted(Path(folder))
        with (copy.source / "x").open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
            pages[0] = 1
            after_tick(copy.source)
            copy.make_pass()
            pages[0] = 2
        assert_exact(copy, runs)
