"""Reads containers' logs: tail, since, until, a search, and following across rotation. File access runs in threads."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, closing
from pathlib import Path
from typing import TypeVar

import msgspec

from shoal.engine.logs.rotated_files import NO_FILE, open_oldest, open_successor, walk_to_oldest
from shoal.engine.logs.search import Search
from shoal.engine.logs.seeking import end_of_later_lines, offset_since
from shoal.lib.threads import STREAM_THREADS
from shoal.lib.units import parse_time_ns
from shoal.model.containers.container import LogLine, LogOptions

POLL_SECONDS = 0.05
_BACK_FACTOR = 8
_READ_BYTES = 1 << 18

Result = TypeVar("Result")


class _Entry(msgspec.Struct, gc=False):
    log: str
    stream: str
    time: str


_decoder = msgspec.json.Decoder(_Entry)


def decode_lines(text: bytes) -> list[LogLine]:
    """Decode complete lines of a json-file log, skipping invalid ones."""
    try:
        entries = _decoder.decode_lines(text)
    except (msgspec.MsgspecError, ValueError):
        entries = [entry for line in text.split(b"\n") if (entry := _decode_line(line)) is not None]
    lines: list[LogLine] = []
    # lines written together share a timestamp
    written, at_ns = "", 0
    for entry in entries:
        if entry.time != written:
            try:
                written, at_ns = entry.time, parse_time_ns(entry.time)
            except ValueError:
                written = ""
                continue
        data = entry.log.encode("utf-8", "replace")
        lines.append(LogLine(stream=entry.stream, at_ns=at_ns, data=data, partial=not data.endswith(b"\n")))
    return lines


def _decode_line(text: bytes) -> _Entry | None:
    try:
        return _decoder.decode(text)
    except (msgspec.MsgspecError, ValueError):
        return None


def wanted(lines: list[LogLine], options: LogOptions) -> list[LogLine]:
    """Return the lines of the requested streams and times."""
    if not (options.stdout and options.stderr):
        lines = [line for line in lines if (options.stdout if line.stream == "stdout" else options.stderr)]
    if options.since_ns:
        lines = [line for line in lines if line.at_ns >= options.since_ns]
    if options.until_ns:
        lines = [line for line in lines if line.at_ns <= options.until_ns]
    return lines


class Selection:
    """Turns the blocks of one log into the requested lines. Each block goes through both methods before the next."""

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._search = Search(options.search) if options.search is not None else None

    def decode(self, block: bytes) -> list[LogLine]:
        """Return at least the requested lines, and the last one."""
        return decode_lines(block if self._search is None else self._search.worth_decoding(block))

    def requested(self, lines: list[LogLine]) -> list[LogLine]:
        lines = wanted(lines, self._options)
        return lines if self._search is None else self._search.select(lines)


class _Cursor:
    """A position in the files of a log. The current file is `path`, older ones are `path.1`, `path.2`…"""

    def __init__(self, path: Path, options: LogOptions) -> None:
        self._path = path
        self._options = options
        self.selection = Selection(options)
        self._file = NO_FILE
        self._rest = b""
        self._in_use = threading.Lock()
        self._is_released = False

    def use(self, work: Callable[[], Result]) -> Result:
        """Do work with the files, in a thread that goes on even if its caller is cancelled."""
        try:
            with self._in_use:
                return work()
        finally:
            if self._is_released:
                self.release()

    def release(self) -> None:
        """Close the file, or leave that to the thread that uses it. Doesn't wait."""
        self._is_released = True
        if self._in_use.acquire(blocking=False):
            try:
                self._close()
            finally:
                self._in_use.release()

    def _move_to(self, descriptor: int) -> None:
        """Go to the first requested line of an open file, which the cursor then owns."""
        self._close()
        self._file = descriptor
        self._seek(offset_since(self._file, self._options.since_ns))

    def _seek(self, offset: int) -> None:
        os.lseek(self._file, offset, os.SEEK_SET)
        self._rest = b""

    def _offset(self) -> int:
        """Return where the next line begins."""
        return os.lseek(self._file, 0, os.SEEK_CUR) - len(self._rest)

    def _close(self) -> None:
        if self._file != NO_FILE:
            os.close(self._file)
            self._file = NO_FILE

    def go_back(self, count: int) -> bool:
        """Move back by `count` lines from the end, or fewer during a rotation; return whether the log ran out first."""
        self.selection = Selection(self._options)
        with closing(walk_to_oldest(self._path)) as files:
            for each in files:
                self._move_to(os.dup(each))
                offset, count = _offset_of_last(self._file, count, self._offset())
                if count == 0:
                    self._seek(offset)
                    return False
        return True

    def read(self) -> list[LogLine]:
        """Return the next lines, or an empty list if there are none yet."""
        if self._file == NO_FILE:
            if (oldest := open_oldest(self._path)) == NO_FILE:
                return []
            self._move_to(oldest)
        while not (lines := self._read_file()):
            if (successor := open_successor(self._path, self._file)) == NO_FILE:
                return []
            try:
                # the file may have got its last lines since it was read
                if lines := self._read_file():
                    break
                self._move_to(os.dup(successor))
            finally:
                os.close(successor)
        return lines

    def _read_file(self) -> list[LogLine]:
        """Return the next lines of the open file, or an empty list at its end."""
        while data := os.read(self._file, _READ_BYTES):
            whole, newline, rest = data.rpartition(b"\n")
            if not newline:
                self._rest += data
                continue
            lines = self.selection.decode(self._rest + whole)
            self._rest = rest
            if lines and 0 < self._options.until_ns < lines[-1].at_ns:
                self._seek(end_of_later_lines(self._file, self._offset()))
            if lines:
                return lines
        return []


def last_lines(path: Path, options: LogOptions, count: int) -> deque[LogLine]:
    """Return the last requested lines of a log. Blocking."""
    cursor = _Cursor(path, options)
    try:
        return _read_tail(cursor, count)
    finally:
        cursor.release()


def _read_tail(cursor: _Cursor, count: int) -> deque[LogLine]:
    """Return the last `count` requested lines, and leave the cursor after them.

    If too few lines match the request, it looks back further, by a growing factor.
    """
    back = max(count, 1)
    while True:
        from_the_beginning = cursor.go_back(back)
        last: deque[LogLine] = deque(maxlen=count)
        while lines := cursor.read():
            last.extend(cursor.selection.requested(lines))
        if from_the_beginning or len(last) == count:
            return last
        back *= _BACK_FACTOR


def _offset_of_last(descriptor: int, count: int, floor: int) -> tuple[int, int]:
    """Return the offset of the last `count` lines of a file after `floor`, and how many lines it is short of."""
    end = os.fstat(descriptor).st_size
    # the newline that ends the last line doesn't start another
    wanted_newlines, position = count + 1, end
    while position > floor:
        start = max(floor, position - _READ_BYTES)
        block = os.pread(descriptor, position - start, start)
        found = block.count(b"\n")
        if found < wanted_newlines:
            wanted_newlines -= found
            position = start
            continue
        place = len(block)
        for _ in range(wanted_newlines):
            place = block.rfind(b"\n", 0, place)
        return start + place + 1, 0
    return floor, max(wanted_newlines - 1, 0)


async def read_log(
    path: Path, options: LogOptions, has_ended: Callable[[], bool], now_ns: Callable[[], int] = time.time_ns
) -> AsyncIterator[LogLine]:
    """Yield the lines of a log, oldest first. Arguments as for `read_log_batches`."""
    async with aclosing(read_log_batches(path, options, has_ended, now_ns)) as batches:
        async for lines in batches:
            for line in lines:
                yield line


async def read_log_batches(
    path: Path, options: LogOptions, has_ended: Callable[[], bool], now_ns: Callable[[], int] = time.time_ns
) -> AsyncGenerator[Sequence[LogLine], None]:
    """Yield the lines of a log, oldest first, as many at a time as are read at once.

    Args:
        path: the current log file.
        options: which lines to return.
        has_ended: returns whether the container has exited, which ends `follow`.
        now_ns: returns the current time; after `until` there is nothing to wait for.
    """
    cursor, is_past_until = _Cursor(path, options), False
    try:
        if (count := options.tail) is not None:
            last = await STREAM_THREADS.run(cursor.use, lambda: _read_tail(cursor, count))
            if last:
                yield tuple(last)
        while True:
            ended = is_past_until or has_ended() or bool(options.until_ns and now_ns() > options.until_ns)
            lines = await STREAM_THREADS.run(cursor.use, cursor.read)
            if requested := cursor.selection.requested(lines):
                yield requested
            # earlier lines may still follow, if the clock was set back
            if lines and 0 < options.until_ns < lines[-1].at_ns:
                is_past_until = True
            if not lines:
                if ended or not options.follow:
                    return
                await asyncio.sleep(POLL_SECONDS)
    finally:
        cursor.release()
