"""Tells a task's files in a volume from those of its image, and moves them into another volume. Blocking."""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import subprocess
from collections.abc import Collection
from pathlib import Path

from shoal.engine.volumes.transfer.changes import flush
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory

# the kernel stamps files with a coarser clock than the one that a daemon reads
CLOCK_TICK_NS = 10_000_000
# PostgreSQL's volume is also the home of its user, where psql and bash keep their history
_NO_DATA_SUFFIXES = ("_history", ".pid")


def has_written_files(volume: Path, created_at_ns: int, filled_at_ns: int, mount_points: Collection[Path]) -> bool:
    """Whether a volume has a file that its image hasn't put there. A file that can't be read counts.

    The copy of the image's files has kept their earlier times. So may a task's copy, but not the times of its inodes.
    """
    folders = [volume]
    try:
        for folder in folders:
            with os.scandir(folder) as entries:
                for entry in entries:
                    if Path(entry.path) in mount_points or entry.name.endswith(_NO_DATA_SUFFIXES):
                        continue
                    status = entry.stat(follow_symlinks=False)
                    if stat.S_ISDIR(status.st_mode):
                        folders.append(Path(entry.path))
                    elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
                        is_modified = status.st_mtime_ns >= created_at_ns - CLOCK_TICK_NS
                        if is_modified or status.st_ctime_ns > filled_at_ns:
                            return True
    except OSError:
        return volume.exists()
    return False


def move_files(source: Path, target: Path) -> None:
    """Move what a directory has into another, in place of files of the same names.

    After a crash, a second call moves the rest. Containers may have the target mounted, so no link in it is followed.
    """
    descriptor = os.open(target, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        opened, status = Path(f"/proc/self/fd/{descriptor}"), source.stat()
        os.chown(opened, status.st_uid, status.st_gid)
        shutil.copymode(source, opened)
        for entry in list(source.iterdir()):
            place = opened / entry.name
            if _is_directory(entry) and _is_directory(place):
                move_files(entry, place)
                continue
            if _is_directory(place):
                remove_tree(place)
            elif _is_directory(entry):
                place.unlink(missing_ok=True)
            _move_entry(entry, place)
        sync_directory(opened)
    finally:
        os.close(descriptor)


def _move_entry(entry: Path, place: Path) -> None:
    """Rename a file or directory, also into or out of a pool. Both paths may lead through `/proc/self/fd`."""
    try:
        entry.rename(place)
    except OSError as error:
        # each directory of the pool is a mount of its own
        if error.errno != errno.EXDEV:
            raise
        paths = [re.sub("^/proc/self/", f"/proc/{os.getpid()}/", str(path)) for path in (entry, place)]
        command = ["cp", "-aT", "--reflink=auto", "--remove-destination", "--", *paths]
        done = subprocess.run(command, capture_output=True, check=False)
        if done.returncode:
            raise OSError(errno.EIO, done.stderr.decode(errors="replace").strip()) from None
        # the copy must be on the disk before the original goes
        flush(place.parent)
        remove_tree(entry)


def _is_directory(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()
