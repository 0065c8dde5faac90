"""Reads and writes below a mount's source without following links, which a service may put anywhere at any time.

The daemon is root. If a service replaced `conf` by a link to `/etc`, writing `conf/passwd` by its path would change the
host. So each folder on the way is opened by itself, and a link there is an error.
"""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import groupby
from pathlib import Path

from shoal.core.project_files.signatures import FOLDER, LINK, content_of, mode_of, signature
from shoal.lib.disk import syscalls

Owner = tuple[int, int]
# a signature, and whose the file is
Entry = tuple[str, Owner]

_FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
# the signature of a device, a pipe or a socket
_OTHER = "o:0"
# a complete file has this name for a moment, and a link too
TEMPORARY = ".shoal-writing"
_PIECE_BYTES = 1 << 30


class Tree:
    """A file or a folder. Links are followed only above the last `depth` parts of its path."""

    def __init__(self, source: Path, depth: int = 1) -> None:
        self._base, self._parts = Path(*source.parts[:-depth]), source.parts[-depth:]

    @contextmanager
    def _parent(self, path: str, *, creates: bool = False) -> Iterator[tuple[int, str]]:
        """Open the folder that has a path, and yield its descriptor with the last name. The empty path is the tree."""
        *folders, name = parts = (*self._parts, *(path.split("/") if path else ()))
        if not {"", ".", ".."}.isdisjoint(parts) or "\0" in path:
            raise NotADirectoryError(errno.ENOTDIR, "it is outside the folder", path)
        if creates:
            self._base.mkdir(parents=True, exist_ok=True)
        descriptor = os.open(self._base, _FOLDER_FLAGS & ~os.O_NOFOLLOW)
        try:
            for folder in folders:
                if creates:
                    with suppress(FileExistsError):
                        os.mkdir(folder, 0o755, dir_fd=descriptor)
                outer, descriptor = descriptor, os.open(folder, _FOLDER_FLAGS, dir_fd=descriptor)
                os.close(outer)
            yield descriptor, name
        finally:
            os.close(descriptor)

    def status(self, path: str = "") -> os.stat_result | None:
        with suppress(FileNotFoundError, NotADirectoryError), self._parent(path) as (parent, name):
            return os.lstat(name, dir_fd=parent)
        return None

    def signature(self, path: str) -> str | None:
        """Return the signature of what is at a path; None if nothing is."""
        status = self.status(path)
        if status is None:
            return None
        with self._parent(path) as (parent, name):
            if stat.S_ISLNK(status.st_mode):
                text = os.fsencode(os.readlink(name, dir_fd=parent))
                return signature(status.st_mode, hashlib.sha256(text).hexdigest())
            if not stat.S_ISREG(status.st_mode):
                return signature(status.st_mode) if stat.S_ISDIR(status.st_mode) else _OTHER
            with os.fdopen(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent), "rb") as file:
                # it may have been replaced since the first look
                if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                    return _OTHER
                return signature(status.st_mode, hashlib.file_digest(file, "sha256").hexdigest())

    def names_in(self, path: str) -> list[str]:
        # the parent of any name in a folder is that folder
        with self._parent(f"{path}/any".lstrip("/")) as (folder, _):
            return sorted(os.listdir(folder))  # noqa: PTH208

    def remove(self, path: str) -> None:
        """Remove a file, or a folder if nothing is left in it."""
        with suppress(FileNotFoundError), self._parent(path) as (parent, name):
            try:
                os.unlink(name, dir_fd=parent)
            except IsADirectoryError:
                if not self.names_in(path):
                    os.rmdir(name, dir_fd=parent)

    def remove_all(self) -> None:
        with suppress(FileNotFoundError, NotADirectoryError), self._parent("") as (parent, name):
            if stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode):
                shutil.rmtree(name, dir_fd=parent)
            else:
                os.unlink(name, dir_fd=parent)

    def inside(self, name: str) -> Tree:
        return Tree(self._base.joinpath(*self._parts, name), len(self._parts) + 1)

    def beside(self, name: str) -> Tree:
        return Tree(self._base.joinpath(*self._parts[:-1], name), len(self._parts))

    def create(self, entries: Mapping[str, Entry], origin: Path) -> None:
        """Copy files and links that aren't here yet, and make folders. Nothing is flushed."""
        ordered = sorted(entries, key=_place_of)
        for _, group in groupby(ordered, key=_place_of):
            paths = list(group)
            with self._parent(paths[0], creates=True) as (parent, first_name):
                for path in paths:
                    name = path.rpartition("/")[2] or first_name
                    _create(parent, name, entries[path], f"{origin}/{path}".removesuffix("/"))

    def flush(self) -> None:
        """Write out the filesystem that has this tree."""
        with suppress(FileNotFoundError, NotADirectoryError):
            status = self.status()
            is_folder = status is not None and stat.S_ISDIR(status.st_mode)
            with self._parent("any" if is_folder else "") as (folder, _):
                syscalls.syncfs(Path(f"/proc/self/fd/{folder}"))

    def take_folder(self, path: str, staged: Tree) -> bool:
        """Move a folder here with all that is in it. Return False if something is in the way, or it is too far."""
        try:
            with self._parent(path, creates=True) as (parent, name), staged._parent(path) as (old_parent, old_name):
                if self.status(path) is not None:
                    return False
                os.rename(old_name, name, src_dir_fd=old_parent, dst_dir_fd=parent)
        except OSError as error:
            if error.errno not in (errno.ENOTDIR, errno.ENOTEMPTY, errno.EEXIST, errno.EXDEV):
                raise
            return False
        return True

    def put(self, path: str, entry: Entry, found: str | None, staged: Tree, origin: Path) -> bool:
        """Move a staged file or link here, or make a folder. Return False if what was `found` has changed."""
        with self._parent(path, creates=True) as (parent, name):
            if content_of(entry[0]) == FOLDER:
                _create(parent, name, entry, "")
                return True
            try:
                with staged._parent(path) as (old_parent, old_name):
                    return self._replace(path, found, (old_parent, old_name), (parent, name))
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
            # another filesystem is mounted inside the folder, or it has a quota of its own
            with suppress(FileNotFoundError):
                os.unlink(TEMPORARY, dir_fd=parent)
            try:
                _create(parent, TEMPORARY, entry, str(origin / path), flushes=True)
                return self._replace(path, found, (parent, TEMPORARY), (parent, name))
            finally:
                with suppress(FileNotFoundError):
                    os.unlink(TEMPORARY, dir_fd=parent)

    def _replace(self, path: str, found: str | None, copy: tuple[int, str], place: tuple[int, str]) -> bool:
        """Rename a copy to its place, if that still has what was `found`. Both are a folder's descriptor and a name."""
        # other users of the folder may be running
        if self.signature(path) != found:
            return False
        os.rename(copy[1], place[1], src_dir_fd=copy[0], dst_dir_fd=place[0])
        return True

    def give(self, path: str, owner: tuple[int, int]) -> None:
        # network filesystems may not let root do that
        with suppress(OSError), self._parent(path) as (parent, name):
            os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)


def _make_folder(parent: int, name: str, mode: int, owner: tuple[int, int]) -> None:
    with suppress(FileExistsError):
        os.mkdir(name, 0o700, dir_fd=parent)
    descriptor = os.open(name, _FOLDER_FLAGS, dir_fd=parent)
    try:
        _set_rights(descriptor, mode, owner)
    finally:
        os.close(descriptor)


def _place_of(path: str) -> tuple[bool, str]:
    """Return the folder that has a path. The tree's own path has none, and comes first."""
    return bool(path), path.rpartition("/")[0]


def _create(parent: int, name: str, entry: Entry, original: str, *, flushes: bool = False) -> None:
    wanted, owner = entry
    if content_of(wanted) == FOLDER:
        _make_folder(parent, name, mode_of(wanted), owner)
        return
    if wanted.startswith(LINK):
        # a Path would drop a trailing slash
        os.symlink(os.readlink(original), name, dir_fd=parent)  # noqa: PTH115
        with suppress(PermissionError):
            os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)
        return
    copy = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent)
    try:
        _copy_content(original, copy)
        _set_rights(copy, mode_of(wanted), owner)
        if flushes:
            os.fsync(copy)
    finally:
        os.close(copy)


def _copy_content(original: str, copy: int) -> None:
    descriptor = os.open(original, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        while os.sendfile(copy, descriptor, None, _PIECE_BYTES):
            pass
    finally:
        os.close(descriptor)


def _set_rights(descriptor: int, mode: int, owner: tuple[int, int]) -> None:
    with suppress(PermissionError):
        os.fchown(descriptor, *owner)
    os.fchmod(descriptor, mode)
