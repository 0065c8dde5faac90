"""Reads and changes a mounted btrfs, without starting a program. Blocking; raises OSError."""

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
# BTRFS_IOC_GET_SUBVOL_INFO (Linux 4.18), the size of its answer, and where that has the name and the last change
_GET_SUBVOLUME_INFO, _INFO_BYTES, _NAME, _CHANGE_OFFSET = 0x81F8943C, 504, slice(8, 264), 344
# BTRFS_IOC_SNAP_CREATE_V2 (Linux 2.6.37), its arguments, and their flag BTRFS_SUBVOL_RDONLY
_CREATE_SNAPSHOT, _SNAPSHOT_ARGUMENTS, _READ_ONLY = 0x50009417, struct.Struct("=q8xQ32x4040s"), 2
# BTRFS_IOC_SNAP_DESTROY (Linux 2.6.32), and its arguments
_DELETE_SUBVOLUME, _NAME_ARGUMENTS = 0x5000940F, struct.Struct("=8x4088s")
# BTRFS_IOC_TREE_SEARCH (Linux 2.6.34), its question, and the beginning of each answer that is an extent of a device
_SEARCH, _QUESTION, _FOUND_EXTENT = 0xD0009411, struct.Struct("=7Q3I36x"), struct.Struct("=16xQ8x24xQ16x")
_DEVICE_TREE, _ONLY_DEVICE, _EXTENT_TYPE, _ANY = 4, 1, 204, (1 << 64) - 1
_ARGUMENT_BYTES = 4096
# files that are on the disk, on their way there, and still only in memory
_USES_OF_DATA = ("bytes_used", "bytes_reserved", "bytes_may_use")
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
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


def end_of_chunks_bytes(mount: Path) -> int:
    """Return where the last chunk ends. Down to that size, a filesystem shrinks without moving anything."""
    end_bytes, most = 0, (_ARGUMENT_BYTES - _QUESTION.size) // _FOUND_EXTENT.size
    while True:
        ranges = (_ONLY_DEVICE, _ONLY_DEVICE, end_bytes, _ANY, 0, _ANY, _EXTENT_TYPE, _EXTENT_TYPE)
        answer = ask(
            mount, _SEARCH, bytearray(_QUESTION.pack(_DEVICE_TREE, *ranges, most).ljust(_ARGUMENT_BYTES, b"\0"))
        )
        *_, count = _QUESTION.unpack_from(answer)
        if not count:
            return end_bytes
        last_at = _QUESTION.size + (count - 1) * _FOUND_EXTENT.size
        end_bytes = sum(_FOUND_EXTENT.unpack_from(answer, last_at))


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
        found.add(_path_of_inode(subvolume, inode))
    return found


def path_in_subvolume(directory: Path) -> Path:
    """Return the name of a directory's subvolume, followed by its path in that, wherever it is mounted."""
    name = ask(directory, _GET_SUBVOLUME_INFO, bytearray(_INFO_BYTES))[_NAME]
    return _text_of(name) / _path_of_inode(directory, directory.stat().st_ino)


def _path_of_inode(directory: Path, inode: int) -> Path:
    question = bytearray(_REFERENCE.pack(0, inode).ljust(_ARGUMENT_BYTES, b"\0"))
    return Path(_text_of(ask(directory, _LOOK_UP_INODE, question)[_REFERENCE.size :]))


def _text_of(field: bytearray) -> str:
    return os.fsdecode(bytes(field.partition(b"\0")[0]))


def last_change(subvolume: Path) -> int:
    """Return the number of the last transaction that has changed a subvolume."""
    info = ask(subvolume, _GET_SUBVOLUME_INFO, bytearray(_INFO_BYTES))
    return int(struct.unpack_from("=Q", info, _CHANGE_OFFSET)[0])


def create_snapshot(subvolume: Path, path: Path, *, is_writable: bool) -> None:
    source = os.open(subvolume, _DIRECTORY_FLAGS)
    try:
        arguments = _SNAPSHOT_ARGUMENTS.pack(source, 0 if is_writable else _READ_ONLY, os.fsencode(path.name))
        ask(path.parent, _CREATE_SNAPSHOT, bytearray(arguments))
    finally:
        os.close(source)


def delete_subvolume(path: Path) -> None:
    """The kernel frees its space later."""
    ask(path.parent, _DELETE_SUBVOLUME, bytearray(_NAME_ARGUMENTS.pack(os.fsencode(path.name))))


def _in_sysfs(mount: Path) -> Path:
    answer = ask(mount, _FS_INFO, bytearray(_FS_INFO_BYTES))
    return Path("/sys/fs/btrfs", str(uuid.UUID(bytes=bytes(answer[_FS_ID]))))


def ask(directory: Path, request: int, argument: bytearray) -> bytearray:
    """Make an ioctl. With an argument of over 1 KB, `fcntl.ioctl` holds up all threads in Python 3.11 to 3.13."""
    descriptor = os.open(directory, _DIRECTORY_FLAGS)
    try:
        memory = (ctypes.c_char * len(argument)).from_buffer(argument)
        if _libc.ioctl(descriptor, ctypes.c_ulong(request), memory) < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(directory))
    finally:
        os.close(descriptor)
    return argument
