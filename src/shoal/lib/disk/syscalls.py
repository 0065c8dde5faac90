"""System calls missing from Python's standard library: mount, umount2, openat2, open_tree, move_mount and others.

Called from threads; libc is loaded in a way that releases the GIL during calls.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, TypeVar

T = TypeVar("T")

MS_RDONLY = 1
MS_NOSUID = 2
MS_NODEV = 4
MS_NOEXEC = 8
MS_REMOUNT = 32
MS_BIND = 4096
MS_REC = 16384
MS_PRIVATE = 1 << 18
MS_SHARED = 1 << 20
MNT_DETACH = 2
_CLONE_FS = 0x200
_CLONE_NEWNS = 0x20000
_AT_FDCWD = -100
_IN_MODIFY = 2
_SYNC_FILE_RANGE_WRITE = 2
_OPEN_TREE = 428  # the same number on every architecture, like that of openat2
_OPEN_TREE_CLONE = 1
_MOVE_MOUNT = 429
_MOVE_MOUNT_F_EMPTY_PATH = 0x04
_MOVE_MOUNT_T_SYMLINKS = 0x10
_MOVE_MOUNT_T_EMPTY_PATH = 0x40
_MOUNT_SETATTR = 442  # since Linux 5.12
_MOUNT_ATTR_RDONLY = 1
_AT_EMPTY_PATH = 0x1000
TMPFS_MAGIC = 0x01021994
_BTRFS_MAGIC = 0x9123683E
_PROC_MAGIC = 0x9FA0
_SYSFS_MAGIC = 0x62656572
_OPENAT2 = 437
_RESOLVE_IN_ROOT = 0x10
_RESOLVE_BENEATH = 0x08
_RESOLVE_NO_SYMLINKS = 0x04
_RESOLVE_NO_MAGICLINKS = 0x02

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), what)
    return result


def mount(source: str, target: Path, filesystem: str, flags: int, options: str) -> None:
    """Mount `filesystem` on `target`. Raises OSError with the kernel's errno."""
    result = _libc.mount(
        source.encode(), os.fsencode(target), filesystem.encode(), ctypes.c_ulong(flags), options.encode()
    )
    _check(result, str(target))


def watch_file(path: Path) -> int:
    """Return a descriptor that becomes readable when a file changes. Raises OSError."""
    descriptor = _check(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "inotify")
    try:
        _check(_libc.inotify_add_watch(descriptor, os.fsencode(path), _IN_MODIFY), str(path))
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def unmount(target: Path) -> None:
    """Unmount `target`, lazily if it is busy. It is no error if nothing is mounted there."""
    if _libc.umount2(os.fsencode(target), MNT_DETACH) < 0 and ctypes.get_errno() not in {2, 22}:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(target))


def clone_root_mount(pid: int) -> int:
    """Return a descriptor of a process's root filesystem, without the mounts below it. Raises OSError."""
    return _in_mount_namespace(pid, lambda: _clone_mount("/"))


def replace_socket_mount(pid: int, source: str, target: Path, is_read_only: bool) -> None:
    """Bind a socket of the host in the place of the one that a process has mounted at `target`. Raises OSError."""
    tree = _clone_mount(source)
    try:
        _in_mount_namespace(pid, lambda: _replace_socket(tree, target, is_read_only))
    finally:
        os.close(tree)


def _replace_socket(tree: int, target: Path, is_read_only: bool) -> None:
    found = target.stat()
    if os.path.samestat(found, os.fstat(tree)):
        return
    if stat.S_ISSOCK(found.st_mode):
        # The kernel mounts nothing on top of a deleted file. A kill just after this leaves the empty mount point.
        unmount(target)
    elif not stat.S_ISREG(found.st_mode) or found.st_size:
        # the path is the process's own, and leads elsewhere by now
        raise OSError(errno.ENOTSOCK, os.strerror(errno.ENOTSOCK), str(target))
    flags = ctypes.c_uint(_MOVE_MOUNT_F_EMPTY_PATH | _MOVE_MOUNT_T_SYMLINKS)
    place = (ctypes.c_int(_AT_FDCWD), ctypes.c_char_p(os.fsencode(target)))
    _check(_libc.syscall(ctypes.c_long(_MOVE_MOUNT), ctypes.c_int(tree), b"", *place, flags), str(target))
    mount("", target, "", MS_PRIVATE, "")
    if is_read_only:
        mount("", target, "", MS_REMOUNT | MS_BIND | MS_RDONLY, "")


def bind_into(pid: int, source: str, target: int, *, is_read_only: bool) -> None:
    """Bind a directory of the host over one that was opened in the namespace of a process. Raises OSError."""
    flags = ctypes.c_uint(_MOVE_MOUNT_F_EMPTY_PATH | _MOVE_MOUNT_T_EMPTY_PATH)
    tree = _clone_mount(source)

    def attach() -> None:
        arguments = (ctypes.c_int(tree), b"", ctypes.c_int(target), b"", flags)
        _check(_libc.syscall(ctypes.c_long(_MOVE_MOUNT), *arguments), source)

    try:
        _set_attributes(tree, _MountAttributes(set=_MOUNT_ATTR_RDONLY * is_read_only, propagation=MS_PRIVATE))
        _in_mount_namespace(pid, attach)
    finally:
        os.close(tree)


def make_read_only(pid: int, mount_root: int) -> None:
    """Change a mount in the namespace of a process, and none of its peers. Raises OSError."""
    _in_mount_namespace(pid, lambda: _set_attributes(mount_root, _MountAttributes(set=_MOUNT_ATTR_RDONLY)))


class _MountAttributes(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "user_namespace")]


def _set_attributes(mount_root: int, attributes: _MountAttributes) -> None:
    place = (ctypes.c_int(mount_root), b"", ctypes.c_uint(_AT_EMPTY_PATH))
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    _check(_libc.syscall(ctypes.c_long(_MOUNT_SETATTR), *place, ctypes.byref(attributes), size), "mount_setattr")


def _clone_mount(path: str) -> int:
    flags = ctypes.c_uint(_OPEN_TREE_CLONE | os.O_CLOEXEC)
    return _check(_libc.syscall(ctypes.c_long(_OPEN_TREE), ctypes.c_int(_AT_FDCWD), os.fsencode(path), flags), path)


def _in_mount_namespace(pid: int, work: Callable[[], T]) -> T:
    """Do something in the mount namespace of a process, in a thread that ends afterwards because it stays there."""

    def enter_and_work() -> T:
        namespace = os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
        try:
            # setns(2) refuses threads that share their working directory with others
            _check(_libc.unshare(_CLONE_FS), "unshare")
            _check(_libc.setns(namespace, _CLONE_NEWNS), "setns")
        finally:
            os.close(namespace)
        return work()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(enter_and_work).result()


def syncfs(directory: Path) -> None:
    """Flush the filesystem of `directory` to disk."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _check(_libc.syncfs(descriptor), str(directory))
    finally:
        os.close(descriptor)


class _OpenHow(ctypes.Structure):
    _fields_ = [("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64)]


def begin_writing(descriptor: int, offset: int, size: int) -> None:
    """Have the kernel begin to write a part of a file to disk. Only a later flush waits, and reports errors."""
    _libc.sync_file_range(descriptor, ctypes.c_int64(offset), ctypes.c_int64(size), _SYNC_FILE_RANGE_WRITE)


def open_in_root(root: Path, path: str, flags: int = os.O_RDONLY) -> int:
    """Open `path` as if `root` were the root directory; symbolic links can't lead outside. Raises OSError."""
    return _open(root, path, flags, _RESOLVE_IN_ROOT)


def open_beneath(root: Path, path: str, flags: int) -> int:
    """Open `path` below `root`. Raises OSError, with EXDEV if `..` or a symbolic link leads outside."""
    return _open(root, path, flags, _RESOLVE_BENEATH)


def open_without_links(root: Path, path: str) -> int:
    """Return an O_PATH descriptor of a directory below `root`. Raises OSError, with ELOOP for a link on the way."""
    return _open(root, path, os.O_PATH | os.O_DIRECTORY, _RESOLVE_BENEATH | _RESOLVE_NO_SYMLINKS)


def _open(root: Path, path: str, flags: int, resolution: int) -> int:
    root_descriptor = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        how = _OpenHow(flags | os.O_CLOEXEC, 0, resolution | _RESOLVE_NO_MAGICLINKS)
        result = _libc.syscall(
            ctypes.c_long(_OPENAT2),
            ctypes.c_int(root_descriptor),
            ctypes.c_char_p(os.fsencode(path)),
            ctypes.byref(how),
            ctypes.c_size_t(ctypes.sizeof(how)),
        )
        return _check(result, path)
    finally:
        os.close(root_descriptor)


@contextmanager
def opened_in_root(root: Path, path: str, flags: int) -> Iterator[int]:
    """Provide the descriptor of `open_in_root` and close it afterwards."""
    descriptor = open_in_root(root, path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def read_in_root(root: Path, path: str, max_bytes: int = 1 << 20) -> str:
    """Return the text of `path` inside `root`, or an empty string if it isn't a regular file."""
    try:
        file = read_if_regular(open_in_root(root, path, os.O_PATH))
    except OSError:
        return ""
    with file:
        return file.read(max_bytes).decode("utf-8", "replace")


def read_if_regular(descriptor: int) -> BinaryIO:
    """Open the file behind an O_PATH descriptor, which is closed. Raises FileNotFoundError unless it is a regular one.

    Images and containers can make nodes of the host's devices, and merely opening some of those has an effect.
    """
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise FileNotFoundError(errno.ENOENT, "not a regular file")
        return Path(f"/proc/self/fd/{descriptor}").open("rb")
    finally:
        os.close(descriptor)


class _StatFs(ctypes.Structure):
    _fields_ = [("type", ctypes.c_long), ("rest", ctypes.c_byte * 248)]


def is_tmpfs(path: Path) -> bool:
    """Whether `path` is on a tmpfs or ramfs, whose contents reach a disk only through swap."""
    return _filesystem_of(path) == TMPFS_MAGIC


def is_btrfs(path: Path) -> bool:
    return _filesystem_of(path) == _BTRFS_MAGIC


def is_kernel_view(path: Path) -> bool:
    """Whether `path` is on a procfs or a sysfs."""
    return _filesystem_of(path) in (_PROC_MAGIC, _SYSFS_MAGIC)


def _filesystem_of(path: Path) -> int:
    buffer = _StatFs()
    _check(_libc.statfs(os.fsencode(path), ctypes.byref(buffer)), str(path))
    return int(buffer.type)
