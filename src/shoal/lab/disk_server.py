"""The hardware of a lab's disk, `python -m shoal.lab.disk_server DIRECTORY`: it can be slow, stall, fail or lose power.

It serves an image as a FUSE filesystem of one file, which backs a loop device. So the node has a real ext4 and a real
page cache, and no other device is involved. Its standard input is the mounted /dev/fuse; the structures are those of
<linux/fuse.h>. It ends when the loop device is released, and without it all requests fail rather than hang.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import struct
import sys
import time
from pathlib import Path

IMAGE_FILE = "disk.img"
# "CONDITION SECONDS", padded, and overwritten in place
CONDITION_FILE, CONDITION_BYTES = "disk.condition", 64
HEALTHY, SLOW, STALLED, READ_ONLY, OFF = "healthy", "slow", "stalled", "read-only", "off"
POLL_SECONDS = 0.02

_GETATTR, _OPEN, _READ, _WRITE, _STATFS, _RELEASE, _FSYNC, _FLUSH, _INIT = 3, 14, 15, 16, 17, 18, 20, 25, 26
# FORGET, INTERRUPT and BATCH_FORGET
_UNANSWERED = (2, 36, 42)
_VERSION = (7, 22)
_BIG_WRITES = 1 << 5
_MAX_WRITE_BYTES, _BLOCK_BYTES = 128 << 10, 4096
_ATTRIBUTES_VALID_SECONDS = 86400
# operation and id; length, error and id; offset and size
_REQUEST, _REPLY, _TRANSFER = struct.Struct("=4xIQ24x"), struct.Struct("=IiQ"), struct.Struct("=8xQI20x")
# validity, inode, size, mode, links, size of blocks
_ATTRIBUTES = struct.Struct("=Q8xQQ44xII12xI4x")
_CONSTANT_REPLIES = {
    _INIT: struct.pack("=IIII4xI", *_VERSION, _MAX_WRITE_BYTES, _BIG_WRITES, _MAX_WRITE_BYTES),
    _STATFS: struct.pack("=40xI36x", _BLOCK_BYTES),
    _OPEN: bytes(16),
    _FLUSH: b"",
    _RELEASE: b"",
}


class DiskServer:
    def __init__(self, directory: Path) -> None:
        self._image = os.open(directory / IMAGE_FILE, os.O_RDWR)
        self._condition = os.open(directory / CONDITION_FILE, os.O_RDONLY)

    def serve(self, kernel: int) -> None:
        """Answer requests. Raises OSError with ENODEV once the file is no longer in use."""
        while True:
            request = memoryview(os.read(kernel, _MAX_WRITE_BYTES + _BLOCK_BYTES))
            operation, request_id = _REQUEST.unpack_from(request)
            if operation in _UNANSWERED:
                continue
            try:
                error, reply = 0, self._answer(operation, request[_REQUEST.size :])
            except OSError as failure:
                error, reply = failure.errno or errno.EIO, b""
            # the kernel may have given the request up
            with contextlib.suppress(FileNotFoundError):
                os.writev(kernel, [_REPLY.pack(_REPLY.size + len(reply), -error, request_id), reply])

    def _answer(self, operation: int, body: memoryview) -> bytes:
        if operation == _READ:
            offset, size = _TRANSFER.unpack_from(body)
            return os.pread(self._image, size, offset)
        if operation == _WRITE:
            self._wait_until_writable(is_flush=False)
            offset, _ = _TRANSFER.unpack_from(body)
            return struct.pack("=I4x", os.pwrite(self._image, body[_TRANSFER.size :], offset))
        if operation == _FSYNC:
            self._wait_until_writable(is_flush=True)
            return b""
        if operation == _GETATTR:
            size = os.fstat(self._image).st_size
            return _ATTRIBUTES.pack(_ATTRIBUTES_VALID_SECONDS, 1, size, stat.S_IFREG | 0o600, 1, _BLOCK_BYTES)
        if operation not in _CONSTANT_REPLIES:
            raise OSError(errno.ENOSYS, "a disk doesn't need it")
        return _CONSTANT_REPLIES[operation]

    def _wait_until_writable(self, is_flush: bool) -> None:
        began = time.monotonic()
        while True:
            condition, seconds = os.pread(self._condition, CONDITION_BYTES, 0).decode().split()
            if condition in (READ_ONLY, OFF):
                raise OSError(errno.EIO, condition)
            is_delayed = condition == SLOW and is_flush and time.monotonic() < began + float(seconds)
            if condition != STALLED and not is_delayed:
                return
            time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    try:
        DiskServer(Path(sys.argv[1])).serve(sys.stdin.fileno())
    except OSError as end:
        if end.errno != errno.ENODEV:
            raise
