"""Asks the kernel about a mounted btrfs, without starting a program. Blocking; raises OSError."""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
import struct
import uuid
from pathlib import Path
from typing import NamedTuple

# BTRFS_IOC_FS_INFO, the size of its answer, and where that has the filesystem's id
_FS_INFO, _FS_INFO_BYTES, _FS_ID = 0x8400941F, 1024, slice(16, 32)
# BTRFS_IOC_GET_SUBVOL_ROOTREF (Linux 4.18): after 8 bytes, pairs of a subvolume and its directory, then their number
_GET_ROOT_REFERENCES, _FIRST_REFERENCE_OFFSET, _REFERENCE_COUNT_OFFSET = 0xD000943D, 8, 4088
_REFERENCE = struct.Struct("=QQ")
# BTRFS_IOC_INO_LOOKUP: a subvolume and an inode, then the inode's path
_LOOK_UP_INODE = 0xD0009412
_ARGUMENT_BYTES = 4096
# files that are on the disk, on their way there, and still only in memory
_USES_OF_DATA = ("bytes_used", "bytes_reserved", "bytes_may_use")
_libc = ctypes.CDLL(None, use_errno=True)


class Allocation(NamedTuple):
    """`data_bytes`: what the contents of files take. `free_bytes`: what they can still get."""

    size_bytes: int
    data_bytes: int
    free_bytes: int
    unallocated_bytes: int


def allocation_of(mount: Path) -> Allocation:
    """Unlike statfs(2), this counts the writes that are still in memory, which may be gigabytes."""
    kinds = _in_sysfs(mount) / "allocation"
    size_bytes = shutil.disk_usage(mount).total
    chunk_bytes = {kind: int((kinds / kind / "disk_total").read_text()) for kind in ("data", "metadata", "system")}
    data_bytes = sum(int((kinds / "data" / name).read_text()) for name in _USES_OF_DATA)
    unallocated_bytes = max(0, size_bytes - sum(chunk_bytes.values()))
    free_bytes = max(0, unallocated_bytes + chunk_bytes["data"] - data_bytes)
    return Allocation(size_bytes, data_bytes, free_bytes, min(unallocated_bytes, free_bytes))


def device_of(mount: Path) -> Path:
    (device,) = (_in_sysfs(mount) / "devices").iterdir()
    return Path("/dev", device.name)


def directories_with_subvolumes(subvolume: Path) -> set[Path]:
    """Return the directories in a subvolume that have another one, relative to it; those of the first 255."""
    answer = bytearray(_ARGUMENT_BYTES)
    try:
        ask(subvolume, _GET_ROOT_REFERENCES, answer)
    except OSError as error:
        if error.errno != errno.EOVERFLOW:
            raise
    found = set()
    for number in range(answer[_REFERENCE_COUNT_OFFSET]):
        _, inode = _REFERENCE.unpack_from(answer, _FIRST_REFERENCE_OFFSET + number * _REFERENCE.size)
        question = bytearray(_REFERENCE.pack(0, inode).ljust(_ARGUMENT_BYTES, b"\0"))
        path = ask(subvolume, _LOOK_UP_INODE, question)[_REFERENCE.size :].partition(b"\0")[0]
        found.add(Path(os.fsdecode(bytes(path))))
    return found


def _in_sysfs(mount: Path) -> Path:
    answer = ask(mount, _FS_INFO, bytearray(_FS_INFO_BYTES))
    return Path("/sys/fs/btrfs", str(uuid.UUID(bytes=bytes(answer[_FS_ID]))))


def ask(directory: Path, request: int, argument: bytearray) -> bytearray:
    """Make an ioctl. With an argument of over 1 KB, `fcntl.ioctl` holds up all threads in Python 3.11 to 3.13."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        memory = (ctypes.c_char * len(argument)).from_buffer(argument)
        if _libc.ioctl(descriptor, ctypes.c_ulong(request), memory) < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(directory))
    finally:
        os.close(descriptor)
    return argument
