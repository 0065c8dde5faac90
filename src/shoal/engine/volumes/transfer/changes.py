"""Finds the files that the next pass of a copy must compare by content. Blocking.

Size and time of modification, by which rsync decides, miss a write within the same tick of the clock, one that restores
the time, and writes through `mmap` to a page that is dirty already. So each pass notes the time, then flushes the
filesystem, which makes the next write to any page change the file's ctime. The pass after it compares every file whose
ctime isn't clearly earlier, or isn't the one that it had: a clock can be set back, and forward again.
"""

from __future__ import annotations

import ctypes
import os
import stat
import time
from array import array
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from shoal.engine.volumes.transfer.renames import RenameWatch
from shoal.lib.disk.trees import Entry, list_each_directory, statuses_in, walk_path
from shoal.lib.units import SECOND_NS

# timestamps come from a coarse clock, and some filesystems keep only whole seconds
MARGIN_NS = 2 * SECOND_NS
BLOCK_BYTES = 512
# By their numbers in statfs(2). ext4, XFS, Btrfs, F2FS, ZFS, overlayfs and tmpfs give every change to a directory's
# names a ctime at once; NFS and FUSE may answer from a cache.
_LOCAL_FILESYSTEMS = frozenset({0xEF53, 0x58465342, 0x9123683E, 0xF2F52010, 0x2FC12FC1, 0x794C7630, 0x01021994})
# tmpfs, ramfs and hugetlbfs have nothing to flush, so a write through `mmap` may leave no trace
_MEMORY_FILESYSTEMS = frozenset({0x01021994, 0x858458F6, 0x958458F6})


class Mark(NamedTuple):
    """The beginning of a pass. Directories are known by a hash of their path and inode, which reveals renames.

    `stamps`: of each directory, and then of its files. `steady`: the directories that no pass since can have missed.
    """

    wall_ns: int
    monotonic_ns: int
    stamps: Mapping[int, Sequence[int]]
    steady: frozenset[int] = frozenset()

    def corrected_wall_ns(self) -> int:
        """Return its time by the present clock, if that has been set back since."""
        return min(self.wall_ns, time.time_ns() - (time.monotonic_ns() - self.monotonic_ns))


class Usage(NamedTuple):
    """The disk space of a tree, and whether a file in it has several names."""

    size_bytes: int
    has_links: bool


class _Directory(NamedTuple):
    """`is_displaced`: the copy may have the files of another directory under this path."""

    path: str
    is_changed: bool
    is_displaced: bool


class Survey:
    """Begins a pass: writes what may have changed since `earlier` to `files` and `directories`, each ending in a NUL.

    `is_complete`: nothing else can differ between the tree and its copy.
    """

    def __init__(
        self, earlier: Mark | None, files: IO[bytes], directories: IO[bytes], renames: RenameWatch | None
    ) -> None:
        self._earlier = earlier
        self._files = files
        self._directories = directories
        self._renames = renames
        self._since_ns = earlier.corrected_wall_ns() - MARGIN_NS if earlier is not None else 0
        self._stamps: dict[int, Sequence[int]] = {}
        self._filesystems: dict[int, int] = {}
        self._above: list[_Directory] = []
        self._displaced_inodes: set[int] = set()
        self.has_holes = False
        self.is_complete = earlier is not None

    def walk(self, root: Path) -> Mark:
        """Look at each file once. Raises OSError."""
        mark = Mark(time.time_ns(), time.monotonic_ns(), self._stamps)
        list_each_directory(root, self._look_into)
        if self._displaced_inodes:
            # the wrong file may also be under the other names of these
            for path, entry in _paths(root):
                if entry.status.st_ino in self._displaced_inodes:
                    _add(self._files, path)
        return mark._replace(wall_ns=mark.corrected_wall_ns())

    def _filesystem_of(self, descriptor: int) -> int:
        """Return its type, and flush it when the walk first gets there."""
        device = os.fstat(descriptor).st_dev
        if device not in self._filesystems:
            flush(Path(f"/proc/self/fd/{descriptor}"))
            self._filesystems[device] = _filesystem_type(descriptor)
            self.is_complete &= self._filesystems[device] in _LOCAL_FILESYSTEMS
        return self._filesystems[device]

    def _look_into(self, descriptor: int, entry: Entry | None) -> list[str]:
        is_in_memory = self._filesystem_of(descriptor) in _MEMORY_FILESYSTEMS
        directory, stamps, known = self._enter(descriptor, entry)
        since_ns, subdirectories = self._since_ns, []
        # a service is down for this loop, so it does without `statuses_in`
        for name in os.listdir(descriptor):
            try:
                status = os.lstat(name, dir_fd=descriptor)
            except FileNotFoundError:
                continue
            if stat.S_ISDIR(status.st_mode):
                subdirectories.append(name)
                continue
            changed_ns, size = status.st_ctime_ns, status.st_size
            stamps.append(stamp := hash(changed_ns ^ status.st_ino))
            if size and status.st_blocks * BLOCK_BYTES < size and stat.S_ISREG(status.st_mode):
                self.has_holes = True
            if stamp not in known or changed_ns >= since_ns or (is_in_memory and size):
                self._note_changed(directory, name, status)
        return subdirectories

    def _enter(self, descriptor: int, entry: Entry | None) -> tuple[_Directory, array[int], frozenset[int]]:
        """Return a directory, the list for its stamps, and the earlier stamps that still say something."""
        status, earlier = os.fstat(descriptor), self._earlier
        parent = self._above[entry.depth] if entry else _Directory("", is_changed=False, is_displaced=False)
        # each begins with a dot: rsync takes a name that begins with `#` or `;` for a comment
        path = f"{parent.path}/{entry.name}" if entry else "."
        key, stamp = hash((path, status.st_ino)), hash((status.st_ino, status.st_ctime_ns))
        if self._renames is not None:
            self._renames.add(descriptor, key)
        known = frozenset(earlier.stamps.get(key, ()) if earlier else ())
        is_changed = stamp not in known or status.st_ctime_ns >= self._since_ns
        # a rename changes both the directory and its parent
        may_have_left = is_changed and parent.is_changed and not (earlier and key in earlier.steady)
        directory = _Directory(path, is_changed, is_displaced=parent.is_displaced or may_have_left or not known)
        self._above[entry.depth + 1 if entry else 0 :] = [directory]
        if earlier is not None and (is_changed or directory.is_displaced):
            _add(self._directories, f"{path}/")
        stamps = self._stamps[key] = array("q", [stamp])
        return directory, stamps, frozenset() if directory.is_displaced else known

    def _note_changed(self, directory: _Directory, name: str, status: os.stat_result) -> None:
        if self._earlier is None:
            return
        _add(self._files, f"{directory.path}/{name}")
        if status.st_nlink > 1:
            # rsync only links the names that it sees in one run
            self.is_complete = False
            if directory.is_displaced:
                self._displaced_inodes.add(status.st_ino)


def _add(names: IO[bytes], path: str) -> None:
    names.write(os.fsencode(path) + b"\0")


def _filesystem_type(descriptor: int) -> int:
    """Return the first field of statfs(2), which Python leaves out; 0 if it is unknown."""
    fields = (ctypes.c_ulong * 32)()
    ctypes.CDLL(None).fstatfs(descriptor, fields)
    return int(fields[0])


def _paths(root: Path) -> Iterator[tuple[str, Entry]]:
    parents = ["."]
    with walk_path(root) as entries:
        for entry in entries:
            if not entry.is_left:
                del parents[entry.depth + 1 :]
                parents.append(f"{parents[-1]}/{entry.name}")
                yield parents[-1], entry


def usage_of(root: Path) -> Usage:
    """Measure a tree, or a single file."""
    if root.is_file():
        return Usage(root.stat().st_blocks * BLOCK_BYTES, has_links=False)
    blocks, linked = 0, set()

    def measure(descriptor: int, _entry: Entry | None) -> list[str]:
        nonlocal blocks
        subdirectories = []
        for name, status in statuses_in(descriptor):
            if status.st_ino not in linked:
                blocks += status.st_blocks
            if stat.S_ISDIR(status.st_mode):
                subdirectories.append(name)
            elif status.st_nlink > 1:
                linked.add(status.st_ino)
        return subdirectories

    list_each_directory(root, measure)
    return Usage(blocks * BLOCK_BYTES, bool(linked))


def flush(directory: Path) -> None:
    """Write everything of a directory's filesystem to the disk. Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(directory))
    finally:
        os.close(descriptor)
