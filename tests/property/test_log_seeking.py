"""`--since`, `--until` and `--tail` return what a look at every line would, and read little of an ordered log."""

import asyncio
import errno
import os
import random
from pathlib import Path

import pytest

from shoal.engine.keeper.lines import encode_lines
from shoal.engine.keeper.logfile import LogFile
from shoal.engine.logs.archive import _read_folder
from shoal.engine.logs.reader import decode_lines, read_log, wanted
from shoal.model.containers.container import LogOptions

BEGIN_NS = 1_700_000_000 * 10**9
FORGED = b'","time":"1999-01-01T00:00:00.000000000Z"}\n'


def read(path, options):
    async def collect():
        return [line async for line in read_log(path, options, lambda: True)]

    return asyncio.run(collect())


def write_history(path, chance):
    max_bytes, now_ns = chance.choice([0, 700_000]), BEGIN_NS
    log = LogFile(str(path), max_bytes, 9)
    for _ in range(600):
        now_ns += chance.choice([0, 1, 10**9])
        at_ns, event = now_ns, chance.randrange(900)
        if event == 0:
            now_ns -= chance.randrange(10**11)
        elif event == 1:
            at_ns += chance.randrange(-(10**12), 10**12)
        elif event == 2:
            os.truncate(path, 0)
        elif event == 3:
            log.write([b'{"log":"foreign","stream":"stdout","time":"2031-01-01T00:00:00Z"}\n'])
        elif event < 8:
            log.close()
            log = LogFile(str(path), max_bytes, 9)
        log.write(
            encode_lines([b"x" * chance.choice([1, 80, 9000]) + FORGED], chance.choice(["stdout", "stderr"]), at_ns)
        )
    log.close()


@pytest.mark.parametrize("seed", range(24))
def test_no_line_is_missed(tmp_path, monkeypatch, seed):
    def unsupported(*_):
        raise OSError(errno.ENOTSUP, "not supported")

    if seed % 6 == 0:
        monkeypatch.setattr(os, "setxattr", unsupported)
    chance, path = random.Random(seed), tmp_path / "log"
    write_history(path, chance)
    every = decode_lines(b"".join(each.read_bytes() for each in sorted(tmp_path.iterdir(), reverse=True)))
    for _ in range(10):
        since_ns, until_ns = sorted(chance.choice(every).at_ns + chance.randint(-1, 1) for _ in range(2))
        tail = chance.choice([None, None, 3, 200])
        options = LogOptions(since_ns=since_ns, until_ns=chance.choice([0, until_ns]), tail=tail, stderr=seed % 2 == 0)
        assert read(path, options) == wanted(every, options)[-(tail or 0) :]


def bytes_read():
    return int(Path("/proc/self/io").read_text().split()[1])


@pytest.mark.parametrize("tail", [None, 100])
def test_little_of_a_long_log_is_read_even_after_its_task_was_removed(tmp_path, tail):
    log = LogFile(str(path := tmp_path / "log"), 0, 1)
    for number in range(2000):
        log.write(encode_lines([b"x" * 10_000 + b"\n"], "stdout", BEGIN_NS + number))
    log.close()
    options, before = LogOptions(since_ns=BEGIN_NS + 1995, tail=tail), bytes_read()
    assert len(read(path, options)) == 5
    # as if the clock had been set back before the task ended
    os.utime(path.rename(tmp_path / "1.1.task.0"), (0, 0))
    assert len(list(_read_folder(tmp_path, "", options))) == 5
    assert len(list(_read_folder(tmp_path, "", LogOptions(tail=5)))) == 5
    assert bytes_read() - before < 6_000_000
