"""Output that was read from a FIFO but is in no log yet, kept in a file that outlives the keeper.

The kernel moves the bytes from the FIFO to the end of this file in a single system call, which a kill cannot interrupt
half-way, so they are always in exactly one of the two. The file's header records from where on they are unlogged and
which write to the log is in progress. From that the next keeper knows for every byte whether the log has it.
"""

from __future__ import annotations

import ctypes
import os
import struct

from shoal.engine.keeper.logfile import LogFile

TURN_BYTES = 64 * 1024  # the most one container may log before others get their turn
# a journal that never empties, for lack of a line end, returns this much logged data to the filesystem at a time
PUNCH_BYTES = 1 << 20
_SPLICE_NONBLOCK = 2
_KEEP_SIZE, _PUNCH_HOLE = 1, 2
# Offset of the first unlogged byte; then, for a write in progress: inode of the log file (0: none), the log's size
# before and after the write, and the first unlogged byte after it.
_HEAD = struct.Struct("<QQQQQ")
_NOTHING_UNDER_WAY = (0, 0, 0, 0)
_FIRST = 4096

_libc = ctypes.CDLL(None, use_errno=True)


class Journal:
    """`rest` is the unlogged output."""

    def __init__(self, path: str, log: LogFile) -> None:
        """Open the journal of a stream, and complete the write during which an earlier keeper was killed."""
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self._end = max(_FIRST, os.fstat(self._descriptor).st_size)
        self._punched = self._start = _FIRST
        self.rest = b""
        head = os.pread(self._descriptor, _HEAD.size, 0)
        if len(head) == _HEAD.size:
            start, file_number, size_before, size_after, start_after = _HEAD.unpack(head)
            if file_number and file_number == log.file_number and log.size > size_before:
                if log.size < size_after:
                    log.cut(size_before)
                else:
                    start = start_after
            # the journal may have been emptied since this was written
            self._start = min(max(start, _FIRST), self._end)
            self.rest = os.pread(self._descriptor, self._end - self._start, self._start)
        self._write_head()

    def take(self, fifo: int) -> bytes:
        """Move new output from the FIFO into the journal and return it, at most `TURN_BYTES`."""
        offset = ctypes.c_longlong(self._end)
        count = _libc.splice(
            fifo, None, self._descriptor, ctypes.byref(offset), ctypes.c_size_t(TURN_BYTES), _SPLICE_NONBLOCK
        )
        if count > 0:
            data = os.pread(self._descriptor, count, self._end)
            self._end += count
        else:
            # the FIFO is empty, or the disk is full or doesn't support splice; the container must not wait for that
            data = _read(fifo)
        self.rest += data
        return data

    def begin(self, log: LogFile, length: int, log_bytes: int) -> None:
        """Record that the first `length` bytes are about to be logged as `log_bytes` bytes at the end of the log."""
        self._write_head(log.file_number, log.size, log.size + log_bytes, self._after(length))

    def forget(self, length: int) -> None:
        """Drop the first `length` bytes: they are logged, or never will be."""
        self._start = self._after(length)
        self.rest = self.rest[length:]
        if not self.rest:
            os.ftruncate(self._descriptor, _FIRST)
            self._start = self._end = self._punched = _FIRST
        self._write_head()
        if self._start - self._punched > PUNCH_BYTES:
            mode, offset, size = _KEEP_SIZE | _PUNCH_HOLE, self._punched, self._start - self._punched
            _libc.fallocate(self._descriptor, mode, ctypes.c_longlong(offset), ctypes.c_longlong(size))
            self._punched = self._start

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)

    def _after(self, length: int) -> int:
        # bytes that could not be moved to the file exist only in this process's memory
        return max(self._start, self._end - len(self.rest) + length)

    def _write_head(self, *under_way: int) -> None:
        head = _HEAD.pack(self._start, *(under_way or _NOTHING_UNDER_WAY))
        try:
            os.pwrite(self._descriptor, head, 0)
        except OSError:
            return  # no space: being killed now could repeat lines


def _read(fifo: int) -> bytes:
    try:
        return os.read(fifo, TURN_BYTES)
    except BlockingIOError:
        return b""
