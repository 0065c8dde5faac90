"""A reader and the keeper's rotation take turns between any two of their system calls."""

from __future__ import annotations

import asyncio
import functools
import os
import random
import threading
from pathlib import Path

import pytest

from shoal.engine.keeper.lines import encode_lines
from shoal.engine.keeper.logfile import LogFile
from shoal.engine.logs.reader import read_log
from shoal.lib.threads import ReservedThreads
from shoal.model.containers.container import LogOptions

CALLS = ("open", "read", "write", "stat", "fstat", "listdir", "rename", "unlink")
LINES_BEFORE, LINES = 12, 40
# two lines
FILE_BYTES = 100
SEEDS = range(12)
READER = ReservedThreads("reader", 1)


class Writer(threading.Thread):
    """Writes numbers to a log, and makes only as many system calls as `advance` allows."""

    def __init__(self, path: Path, max_files: int) -> None:
        super().__init__(daemon=True)
        self._log = LogFile(str(path), FILE_BYTES, max_files)
        self._write(range(1, LINES_BEFORE + 1))
        self._may_call, self._has_stopped = threading.Semaphore(0), threading.Semaphore(0)
        self.has_ended = False

    def _write(self, numbers: range) -> None:
        for number in numbers:
            self._log.write(encode_lines([b"%d\n" % number], "stdout", number))

    def run(self) -> None:
        try:
            self._may_call.acquire()
            self._write(range(LINES_BEFORE + 1, LINES + 1))
            self._log.close()
        finally:
            self.has_ended = True
            self._has_stopped.release()

    def wait_for_turn(self) -> None:
        self._has_stopped.release()
        self._may_call.acquire()

    def advance(self, calls: float) -> None:
        while calls > 0 and not self.has_ended:
            calls -= 1
            self._may_call.release()
            self._has_stopped.acquire()


def read_during_rotation(directory: Path, seed: int, max_files: int, options: LogOptions) -> list[int]:
    directory.mkdir()
    writer, chance = Writer(directory / "log", max_files), random.Random(seed)
    most_calls = chance.choice((1, 3, 10, 30))

    def in_turn(call, *arguments, **keywords):
        if threading.current_thread() is writer:
            writer.wait_for_turn()
        elif threading.current_thread().name.startswith("reader"):
            writer.advance(chance.choice((0, chance.randint(1, most_calls))))
        return call(*arguments, **keywords)

    async def read() -> list[int]:
        return [int(line.data) async for line in read_log(directory / "log", options, lambda: writer.has_ended)]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("shoal.engine.logs.reader.STREAM_THREADS", READER)
        patch.setattr("shoal.engine.logs.reader.POLL_SECONDS", 0)
        for name in CALLS:
            patch.setattr(os, name, functools.partial(in_turn, getattr(os, name)))
        writer.start()
        try:
            return asyncio.run(read())
        finally:
            writer.advance(float("inf"))
            writer.join()


@pytest.fixture(params=SEEDS)
def read(request: pytest.FixtureRequest, tmp_path: Path):
    def read(max_files: int, **options: object) -> list[int]:
        return read_during_rotation(tmp_path / "logs", request.param, max_files, LogOptions(**options))

    yield read
    assert not [each for each in Path("/proc/self/fd").iterdir() if each.resolve().parent == tmp_path / "logs"]


def test_a_follower_gets_every_line_once(read) -> None:
    assert read(max_files=LINES, follow=True) == list(range(1, LINES + 1))


def test_a_reader_gets_all_that_was_written_before_it_began(read) -> None:
    numbers = read(max_files=LINES)
    assert numbers == list(range(1, max(LINES_BEFORE, len(numbers)) + 1))


def test_a_tail_has_no_gap(read) -> None:
    numbers = read(max_files=LINES, tail=7)
    assert numbers == list(range(numbers[0], numbers[0] + max(7, len(numbers))))
    assert numbers[-1] >= LINES_BEFORE


@pytest.mark.parametrize("max_files", [1, 3])
def test_a_follower_misses_only_what_rotation_has_deleted(read, max_files: int) -> None:
    numbers = read(max_files=max_files, follow=True)
    assert numbers == sorted(set(numbers))
    assert numbers[-2 * max_files :] == list(range(LINES - 2 * max_files + 1, LINES + 1))


def test_a_rotation_that_the_keeper_did_not_finish_hides_no_file(tmp_path: Path) -> None:
    for number, name in enumerate(("log.3", "log.2", "log"), 1):
        (tmp_path / name).write_bytes(b"".join(encode_lines([b"%d\n" % number], "stdout", number)))

    async def read(options: LogOptions) -> list[int]:
        return [int(line.data) async for line in read_log(tmp_path / "log", options, lambda: True)]

    assert asyncio.run(read(LogOptions())) == [1, 2, 3]
    assert asyncio.run(read(LogOptions(tail=2))) == [2, 3]
