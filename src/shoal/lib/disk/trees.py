"""Walks, measures and removes directory trees whose content is not trusted. Blocking.

A tree may be deeper than any path can be long, and may change meanwhile. So the walk uses descriptors instead of paths,
a list instead of recursion, and never follows a symbolic link.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Generator, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

# Below this depth a directory is closed while the walk is inside it, and opened again through `..`.
MAX_OPEN_DEPTH = 32
_OWN_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_DIRECTORY = _OWN_DIRECTORY | os.O_NOFOLLOW
_REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_NOT_EMPTY = (errno.ENOTEMPTY, errno.EEXIST)
# A program may outlast its caller, and add files to a tree that is being removed. runc adds three: its log, and its pid
# file under two names.
MAX_REMOVAL_ATTEMPTS = 5


class Entry(NamedTuple):
    """An entry of the directory `parent`; descriptors are valid until the walk continues.

    A directory that the walk enters comes twice: with its `descriptor` before its content, and `is_left` after it.
    """

    parent: int
    name: str
    status: os.stat_result
    depth: int
    descriptor: int | None = None
    is_left: bool = False


# gets a directory's descriptor and its entry (None at the top), and returns the names to visit in it
Lister = Callable[[int, Entry | None], Iterable[str]]


def _all_names(directory: int, _entry: Entry | None) -> list[str]:
    return sorted(os.listdir(directory))


class _Level:
    def __init__(self, descriptor: int, entry: Entry | None) -> None:
        self.descriptor: int | None = descriptor
        self.status = os.fstat(descriptor)
        self.names: Iterator[str] = iter(())
        self.entry = entry


def walk(
    directory: int,
    names: Iterable[str] | None = None,
    enters: Callable[[Entry], bool] = lambda _entry: True,
    lists: Lister = _all_names,
) -> Generator[Entry]:
    """Yield the entries `names` of a directory (None: all) and everything below them, sorted by name.

    Entries that disappear are skipped. `enters` decides about each directory.

    Raises:
        OSError: a directory can't be read, or a deep one was moved while the walk was inside it.
    """
    own = os.dup(directory)
    levels = [_Level(own, None)]
    try:
        levels[0].names = iter(lists(own, None) if names is None else names)
        while True:
            level = levels[-1]
            assert level.descriptor is not None, "the innermost directory is open"
            name = next(level.names, None)
            if name is not None:
                yield from _visit(levels, level.descriptor, name, enters, lists)
            elif level.entry is None:
                return
            else:
                parent = _reopen(levels[-2], level.descriptor)
                os.close(level.descriptor)
                levels.pop()
                yield level.entry._replace(parent=parent, is_left=True)
    finally:
        for level in levels:
            if level.descriptor is not None:
                os.close(level.descriptor)


def _visit(
    levels: list[_Level], parent: int, name: str, enters: Callable[[Entry], bool], lists: Lister
) -> Iterator[Entry]:
    try:
        entry = Entry(parent, name, os.stat(name, dir_fd=parent, follow_symlinks=False), len(levels) - 1)
        is_entered = stat.S_ISDIR(entry.status.st_mode) and enters(entry)
        descriptor = os.open(name, _DIRECTORY, dir_fd=parent) if is_entered else None
    except OSError as error:
        if error.errno in _REPLACED:
            return
        raise
    if descriptor is None:
        yield entry
        return
    levels.append(_Level(descriptor, entry))
    levels[-1].names = iter(lists(descriptor, entry))
    yield entry._replace(descriptor=descriptor)
    if entry.depth >= MAX_OPEN_DEPTH:
        levels[-2].descriptor = None
        os.close(parent)


def _reopen(level: _Level, child: int) -> int:
    if level.descriptor is None:
        level.descriptor = os.open("..", _DIRECTORY, dir_fd=child)
        if not os.path.samestat(os.fstat(level.descriptor), level.status):
            raise OSError(errno.ESTALE, "a directory was moved while it was being read")
    return level.descriptor


@contextlib.contextmanager
def walk_path(
    path: Path,
    names: Iterable[str] | None = None,
    enters: Callable[[Entry], bool] = lambda _entry: True,
    lists: Lister = _all_names,
) -> Iterator[Iterator[Entry]]:
    """Provide `walk` for a directory whose own path is trusted, and release its descriptors afterwards."""
    descriptor = os.open(path, _OWN_DIRECTORY)
    try:
        with contextlib.closing(walk(descriptor, names, enters, lists)) as entries:
            yield entries
    finally:
        os.close(descriptor)


def list_each_directory(path: Path, lists: Lister) -> None:
    """Walk a tree for the sake of `lists`, which looks at the files itself. That is much cheaper than an entry each."""
    with walk_path(path, lists=lists) as entries:
        for _ in entries:
            pass


def statuses_in(directory: int) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the names in a directory with their status, except those that disappear."""
    for name in os.listdir(directory):
        try:
            yield name, os.lstat(name, dir_fd=directory)
        except FileNotFoundError:
            continue


def remove_tree(path: Path) -> None:
    """Remove a directory tree if it exists. Symbolic links are removed, not followed.

    Raises:
        OSError: with EBUSY if something is mounted in the tree; what is mounted stays untouched. With ENOTEMPTY if
            somebody keeps adding files.
    """
    for attempt in range(1, MAX_REMOVAL_ATTEMPTS + 1):
        try:
            _remove_what_is_listed(path)
        except OSError as error:
            if error.errno not in _NOT_EMPTY or attempt == MAX_REMOVAL_ATTEMPTS:
                raise
        else:
            return


def _remove_what_is_listed(path: Path) -> None:
    if not os.path.lexists(path):
        return
    with contextlib.suppress(FileNotFoundError), walk_path(path.parent, (path.name,), _remove_if_empty) as entries:
        for entry in entries:
            # another process may be removing it, too
            with contextlib.suppress(FileNotFoundError):
                if entry.is_left:
                    os.rmdir(entry.name, dir_fd=entry.parent)
                elif not stat.S_ISDIR(entry.status.st_mode):
                    os.unlink(entry.name, dir_fd=entry.parent)


def _remove_if_empty(entry: Entry) -> bool:
    """Return whether the directory has to be emptied first. rmdir(2) refuses a mount point even if it isn't empty."""
    try:
        os.rmdir(entry.name, dir_fd=entry.parent)
    except OSError as error:
        if error.errno in _NOT_EMPTY or not entry.depth:
            return True
        raise
    return False


def size_of_tree(path: Path) -> int:
    """Return the total size of the files in a directory tree, counting hard links once; 0 if it doesn't exist."""
    total, seen = 0, set()
    if not path.is_dir():
        return 0
    with walk_path(path) as entries:
        for entry in entries:
            if not stat.S_ISDIR(entry.status.st_mode) and entry.status.st_ino not in seen:
                total += entry.status.st_size
                if entry.status.st_nlink > 1:
                    seen.add(entry.status.st_ino)
    return total
