"""Fills an empty volume from an image, completely or not at all. Blocking.

The volume's directory can't be replaced by a rename: it may be a mount point, or mounted in a container. So the copy is
made in a staging directory inside it, flushed, renamed to `COMPLETE`, and then moved up entry by entry. Whoever uses
the volume after a crash moves the rest of a complete copy, and discards any other. Nothing else is ever deleted.

Containers may write to the volume meanwhile, so no symbolic link in it is followed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
import tempfile
import zlib
from collections.abc import Iterator
from pathlib import Path

from shoal.engine.images.flushing import flush_tree
from shoal.errors import ShoalError
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory

STAGING = ".shoal-filling"
COMPLETE = "complete"
LOCK_FILE = "filling.lock"
# struct flock: type, whence, start, length, pid
_FLOCK = struct.Struct("hhqqi0q")


def fill_if_empty(volume: Path, root: Path, target: str, exec_root: Path) -> None:
    """Give an empty volume what the root filesystem has at `target`. Raises ShoalError."""
    try:
        source = syscalls.open_in_root(root, target, os.O_RDONLY | os.O_DIRECTORY)
    except OSError:
        return
    try:
        with _locked(volume, exec_root) as lock:
            if not any(volume.iterdir()):
                _fill(volume, _path_of(source), lock)
    except subprocess.CalledProcessError as error:
        raise ShoalError(f"cannot fill the volume for {target}: {error.stderr.decode('utf-8', 'replace')}") from None
    except OSError as error:
        raise ShoalError(f"cannot fill the volume for {target}: {error.strerror}") from error
    finally:
        os.close(source)


def settle_filling(volume: Path, exec_root: Path) -> None:
    """Wait for a filling that is under way, and complete or undo one that was interrupted. Raises ShoalError."""
    if not os.path.lexists(volume / STAGING):
        return
    try:
        with _locked(volume, exec_root):
            _settle(volume)
    except OSError as error:
        raise ShoalError(f"cannot finish filling the volume at {volume}: {error.strerror}") from error


def _fill(volume: Path, source: Path, lock: int) -> None:
    status = source.stat()
    if (status.st_uid, status.st_gid) != (volume.stat().st_uid, volume.stat().st_gid):
        os.chown(volume, status.st_uid, status.st_gid)
    shutil.copystat(source, volume)
    if not any(source.iterdir()):
        sync_directory(volume)
        return
    (volume / STAGING).mkdir(mode=0o700)
    try:
        _stage(volume, source, lock)
    finally:
        _settle(volume)
    os.utime(volume, ns=(status.st_atime_ns, status.st_mtime_ns))


def _stage(volume: Path, source: Path, lock: int) -> None:
    with _opened(volume / STAGING) as staging:
        attempt = Path(tempfile.mkdtemp(dir=staging))
        with _opened(attempt) as copy:
            # `cp` outlives a killed daemon, and then holds the lock until it has ended
            descriptors = (lock, int(source.name), int(copy.name))
            command = ["cp", "-a", "--", f"{source}/.", f"{copy}/."]
            subprocess.run(command, check=True, capture_output=True, pass_fds=descriptors)
            flush_tree(attempt)
        attempt.rename(staging / COMPLETE)
        sync_directory(staging)


def _settle(volume: Path) -> None:
    if (volume / STAGING).is_symlink() or not (volume / STAGING).is_dir():
        return
    with _opened(volume / STAGING) as staging:
        for attempt in list(staging.iterdir()):
            if attempt.name == COMPLETE:
                _move_up(attempt, volume)
            else:
                # on shared storage, another host must not declare it complete while it is being removed
                attempt.rename(attempt.with_suffix(".discarded"))
    remove_tree(volume / STAGING)
    sync_directory(volume)


def _move_up(complete: Path, volume: Path) -> None:
    with _opened(complete) as copy:
        for entry in list(copy.iterdir()):
            if not os.path.lexists(volume / entry.name):
                entry.rename(volume / entry.name)
    sync_directory(volume)


@contextlib.contextmanager
def _locked(volume: Path, exec_root: Path) -> Iterator[int]:
    """Lock the byte that stands for a volume. Its own directory won't do, since an application may lock that."""
    status = volume.stat()
    offset = zlib.crc32(f"{status.st_dev} {status.st_ino}".encode())
    with (exec_root / LOCK_FILE).open("ab") as file:
        fcntl.fcntl(file, fcntl.F_OFD_SETLKW, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, offset, 1, 0))
        yield file.fileno()


@contextlib.contextmanager
def _opened(directory: Path) -> Iterator[Path]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield _path_of(descriptor)
    finally:
        os.close(descriptor)


def _path_of(descriptor: int) -> Path:
    return Path(f"/proc/self/fd/{descriptor}")
