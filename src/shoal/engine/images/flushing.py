"""Makes unpacked layers and their blobs durable. Blocking.

Flushing the filesystem also waits for all that others have written, such as a builder's copies of the same files. So a
layer with few files is flushed file by file.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import walk_path

# each may cost a round trip to the disk
MAX_FLUSHED_ALONE = 64
_READING = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC


def flush_tree(directory: Path) -> None:
    """Make a directory durable with everything in it."""
    if not _has_few_plain_files(directory):
        syscalls.syncfs(directory)
        return
    with walk_path(directory) as entries:
        for entry in entries:
            if not entry.is_left:
                _flush(entry.name, entry.parent)
    _flush(directory)


def flush_files(paths: Iterable[Path]) -> None:
    """Make those of these files and directories durable that exist."""
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            _flush(path)


def _has_few_plain_files(directory: Path) -> bool:
    """Links and devices can't be opened to flush them."""
    with walk_path(directory) as entries:
        for count, entry in enumerate((each for each in entries if not each.is_left), 1):
            if count > MAX_FLUSHED_ALONE or stat.S_IFMT(entry.status.st_mode) not in (stat.S_IFREG, stat.S_IFDIR):
                return False
    return True


def _flush(path: Path | str, parent: int | None = None) -> None:
    descriptor = os.open(path, _READING, dir_fd=parent)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
