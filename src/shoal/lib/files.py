"""Atomic file writes: a reader sees the old or the new content, never a part of it."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable
from pathlib import Path

from shoal.lib.disk_space import SPARE_DIRECTORY, lacks_space, write_to_spare


def write_atomically(
    path: Path, content: bytes, mode: int = 0o600, sync: bool = True, spare_root: Path | None = None
) -> None:
    """Write `content` to `path` through a temporary file and a rename. With `sync` it is durable when this returns.

    If the disk is full, a spare file of `spare_root` is used; without `spare_root` the write fails. The exception is a
    write without `sync`: something that is running needs that file, so a spare file of the data root above it is used.
    """
    temporary = path.with_name(f".{path.name}.tmp")
    try:
        _write(temporary, (content,), mode, sync)
    except OSError as error:
        # writing into the remaining space would only fill the disk further
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
        if spare_root is None and not sync:
            spare_root = spare_root_of(path)
        has_capacity = spare_root is not None and lacks_space(error)
        if not has_capacity or not write_to_spare(str(spare_root), str(temporary), content, sync):
            raise
    temporary.replace(path)
    if sync:
        sync_directory(path.parent)


def spare_root_of(path: Path) -> Path | None:
    """Return the closest parent directory that has spare files, or None."""
    return next((parent for parent in path.parents if (parent / SPARE_DIRECTORY).is_dir()), None)


def write_stream(path: Path, pieces: Iterable[bytes], mode: int = 0o600, sync: bool = True) -> None:
    """Write `pieces` to `path` atomically: if they raise, nothing remains."""
    partial = path.with_name(f".{path.name}.partial")
    try:
        _write(partial, pieces, mode, sync)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def _write(path: Path, pieces: Iterable[bytes], mode: int, sync: bool) -> None:
    with open(path, "wb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        file.writelines(pieces)
        if sync:
            file.flush()
            os.fsync(file.fileno())


def sync_directory(path: Path) -> None:
    """Make the directory's entries durable, except on Windows, which can't open one."""
    if sys.platform == "win32":
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def make_private_directory(path: Path) -> None:
    """Create a directory that only its owner can enter, and its missing parents likewise."""
    if not path.parent.is_dir():
        make_private_directory(path.parent)
    path.mkdir(exist_ok=True, mode=0o700)
