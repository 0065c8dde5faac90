"""Reads and writes below a mount's source without following links, which a service may put anywhere at any time."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from shoal.core.project_files.signatures import FOLDER, content_of, mode_of, signature

_FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
# the signature of a device, a pipe or a socket
_OTHER = "o:0"
# a complete file has this name for a moment, and a link too
TEMPORARY = ".shoal-writing"


class Tree:
    """A file or a folder. Links are followed only above the last `depth` parts of its path."""

    def __init__(self, source: Path, depth: int = 1) -> None:
        self._base, self._parts = Path(*source.parts[:-depth]), source.parts[-depth:]

    @contextmanager
    def _parent(self, path: str, *, creates: bool = False) -> Iterator[tuple[int, str]]:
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
        if (status := self.status(path)) is None:
            return None
        with self._parent(path) as (parent, name):
            if stat.S_ISLNK(status.st_mode):
                text = os.fsencode(os.readlink(name, dir_fd=parent))
                return signature(status.st_mode, hashlib.sha256(text).hexdigest())
            if not stat.S_ISREG(status.st_mode):
                return signature(status.st_mode) if stat.S_ISDIR(status.st_mode) else _OTHER
            with os.fdopen(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent), "rb") as file:
                is_regular = stat.S_ISREG(os.fstat(file.fileno()).st_mode)
                return (
                    signature(status.st_mode, hashlib.file_digest(file, "sha256").hexdigest()) if is_regular else _OTHER
                )

    def walk(self, path: str = "") -> Iterator[tuple[str, str]]:
        """Yield each path with its signature, a folder before what is in it."""
        if (found := self.signature(path)) is None or found == _OTHER:
            return
        yield path, found
        if content_of(found) == FOLDER:
            for name in self.names_in(path):
                yield from self.walk(f"{path}/{name}".lstrip("/"))

    def names_in(self, path: str) -> list[str]:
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

    def put(self, path: str, origin: Path, wanted: str, owner: tuple[int, int], found: str | None) -> bool:
        """Copy a file or a link, or make a folder. Return False if the path no longer has what was `found` there."""
        with self._parent(path, creates=True) as (parent, name):
            if content_of(wanted) == FOLDER:
                _make_folder(parent, name, mode_of(wanted), owner)
                return True
            with suppress(FileNotFoundError):
                os.unlink(TEMPORARY, dir_fd=parent)
            try:
                _copy(origin, parent, mode_of(wanted), owner)
                # other users of the folder may be running, and a large file takes a while
                if self.signature(path) != found:
                    return False
                os.rename(TEMPORARY, name, src_dir_fd=parent, dst_dir_fd=parent)
                return True
            finally:
                with suppress(FileNotFoundError):
                    os.unlink(TEMPORARY, dir_fd=parent)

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


def _copy(origin: Path, parent: int, mode: int, owner: tuple[int, int]) -> None:
    if origin.is_symlink():
        # a Path would drop a trailing slash
        os.symlink(os.readlink(origin), TEMPORARY, dir_fd=parent)  # noqa: PTH115
        return
    descriptor = os.open(TEMPORARY, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent)
    with os.fdopen(descriptor, "wb") as copy, origin.open("rb") as file:
        shutil.copyfileobj(file, copy)
        copy.flush()
        _set_rights(descriptor, mode, owner)
        os.fsync(descriptor)


def _set_rights(descriptor: int, mode: int, owner: tuple[int, int]) -> None:
    with suppress(PermissionError):
        os.fchown(descriptor, *owner)
    os.fchmod(descriptor, mode)
