"""Puts restored files into a volume or folder that tasks are using. Blocking.

Each file appears at once, by a rename. Nothing is deleted: newer files stay, and one that differs is kept elsewhere.
A task may put a link anywhere at any time, so the volume is entered one directory at a time, and no link is followed.
"""

from __future__ import annotations

import contextlib
import errno
import filecmp
import os
import secrets
import stat
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

from shoal.core.databases.files import HEAD_BYTES, is_database_file, is_database_folder
from shoal.engine.volumes.transfer.changes import flush
from shoal.errors import Conflict

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class Merge:
    """All methods raise OSError and Conflict.

    Args:
        restored: a directory with the restored files at their paths, which it uses up.
        place_for_replaced: returns the directory that gets replaced files, at the same paths.
        is_in_use: whether a container can write to the volume now.

    Attributes:
        count: the files and folders that it has put back. A missing folder counts once.
        kept_in: the directory with the replaced files; None if there are none.
    """

    def __init__(self, restored: Path, place_for_replaced: Callable[[], Path], is_in_use: bool) -> None:
        self._restored = restored
        self._place_for_replaced = place_for_replaced
        self._is_in_use = is_in_use
        self.count = 0
        self.kept_in: Path | None = None

    def into(self, volume: Path) -> None:
        # first only to find a reason to refuse, so that a refusal changes nothing
        for act in (self._check, self._put_back):
            with _opened(volume) as directory:
                self._walk(Path(), directory, act)

    def _walk(self, path: Path, directory: int, act: Callable[[Path, int], None]) -> None:
        """Act on everything below a path that is missing or differs."""
        for source in sorted((self._restored / path).iterdir()):
            present = _status(source.name, directory)
            if present is not None and stat.S_ISDIR(present.st_mode) and _is_directory(source):
                with _opened(source.name, directory) as inner:
                    self._check_directory(path, directory)
                    self._walk(path / source.name, inner, act)
            elif present is None or not _is_same(source, present, directory):
                act(path / source.name, directory)

    def _check_directory(self, path: Path, directory: int) -> None:
        if self._is_in_use and is_database_folder(os.listdir(directory)):
            raise _in_use(f"{path}/")

    def _check(self, path: Path, directory: int) -> None:
        source, present = self._restored / path, _status(path.name, directory)
        self._check_directory(path.parent, directory)
        if present is None:
            return
        if stat.S_ISDIR(present.st_mode) or _is_directory(source):
            raise Conflict(f"only one of the volume and the snapshot has {path} as a folder: rename it in the volume")
        if self._is_in_use and stat.S_ISREG(source.lstat().st_mode):
            with source.open("rb") as file:
                if is_database_file(path.name, file.read(HEAD_BYTES)):
                    raise _in_use(str(path))

    def _put_back(self, path: Path, directory: int) -> None:
        target = _path_in(directory, path.name)
        if _status(path.name, directory) is not None:
            self.kept_in = self.kept_in or self._place_for_replaced()
            (self.kept_in / path).parent.mkdir(parents=True, exist_ok=True)
            _copy(target, self.kept_in / path)
        try:
            (self._restored / path).rename(target)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            self._put_back_by_copy(path, directory)
        os.fsync(directory)
        self.count += 1

    def _put_back_by_copy(self, path: Path, directory: int) -> None:
        """A folder may be on another filesystem. The copy is made where only root can reach it."""
        name = f".shoal-restore-{secrets.token_hex(8)}"
        os.mkdir(name, 0o700, dir_fd=directory)
        with _opened(name, directory) as private:
            _copy(self._restored / path, _path_in(private, "new"))
            _path_in(private, "new").rename(_path_in(directory, path.name))
        os.rmdir(name, dir_fd=directory)


def _in_use(path: str) -> Conflict:
    return Conflict(
        f"{path} belongs to a database that may be running: restore the whole volume, or scale its services to 0 first"
    )


@contextlib.contextmanager
def _opened(name: str | Path, directory: int | None = None) -> Iterator[int]:
    descriptor = os.open(name, _DIRECTORY, dir_fd=directory)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _path_in(directory: int, name: str) -> Path:
    """Return a path that stays in an open directory, whatever becomes of its name."""
    return Path(f"/proc/{os.getpid()}/fd/{directory}", name)


def _status(name: str, directory: int) -> os.stat_result | None:
    with contextlib.suppress(FileNotFoundError):
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    return None


def _is_directory(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def _is_same(source: Path, present: os.stat_result, directory: int) -> bool:
    saved = source.lstat()
    if (saved.st_mode, saved.st_uid, saved.st_gid) != (present.st_mode, present.st_uid, present.st_gid):
        return False
    target = _path_in(directory, source.name)
    if stat.S_ISLNK(saved.st_mode):
        return source.readlink() == target.readlink()
    if not stat.S_ISREG(saved.st_mode):
        return True
    descriptor = os.open(target, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        is_still_there = os.path.samestat(os.fstat(descriptor), present)
        # its cache knows files by their paths, and this one is used again
        filecmp.clear_cache()
        return is_still_there and filecmp.cmp(source, f"/proc/self/fd/{descriptor}", shallow=False)
    finally:
        os.close(descriptor)


def _copy(source: Path, target: Path) -> None:
    done = subprocess.run(["cp", "-aT", "--", source, target], capture_output=True, check=False)
    if done.returncode:
        raise Conflict(done.stderr.decode(errors="replace").partition("\n")[0])
    flush(target.parent)
