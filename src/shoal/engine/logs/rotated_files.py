"""Opens the files of a log, `path`, `path.1`, `path.2`…, while the keeper rotates them. Blocking.

No lock holds the keeper up, so a name says nothing once it has been looked at: a file is known by its descriptor.
Rotation only renames files to higher numbers, and deletes the oldest. A walk towards higher numbers therefore never
overtakes a file: after any file, it meets every older one that is left. It may meet a file twice, or a newer one.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from contextlib import closing
from pathlib import Path

NO_FILE = -1


def walk_to_oldest(path: Path) -> Generator[int]:
    """Yield a descriptor of each file, beginning with the current one. Each is closed when the walk goes on."""
    number: int | None = 0
    while number is not None:
        try:
            descriptor = os.open(f"{path}.{number}" if number else path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            # a rotation that is under way, or whose keeper was killed, leaves a gap
            number = _number_after(path, number)
            continue
        try:
            yield descriptor
        finally:
            os.close(descriptor)
        number += 1


def open_oldest(path: Path, written_since_ns: int = 0) -> int:
    """Return a descriptor of the oldest file whose last change isn't before a time, or NO_FILE."""
    with closing(_Choice()) as oldest, closing(walk_to_oldest(path)) as files:
        for each in files:
            if os.fstat(each).st_mtime_ns >= written_since_ns:
                oldest.choose(each)
        return oldest.take()


def open_successor(path: Path, descriptor: int) -> int:
    """Return a descriptor of the file that continues an open one, or NO_FILE."""
    with closing(_Choice()) as successor, closing(walk_to_oldest(path)) as files:
        for each in files:
            if os.path.sameopenfile(each, descriptor):
                return successor.take()
            successor.choose(each)
    # Our file is gone. If rotation has deleted it, the remaining files are newer. If the whole log is being removed,
    # they may be older ones, which have been read.
    return open_oldest(path, os.fstat(descriptor).st_mtime_ns)


def _number_after(path: Path, number: int) -> int | None:
    try:
        names = os.listdir(path.parent)  # noqa: PTH208 - the archive's folders have thousands of names
    except FileNotFoundError:
        return None
    prefix = f"{path.name}."
    suffixes = (name.removeprefix(prefix) for name in names if name.startswith(prefix))
    return min((int(each) for each in suffixes if each.isdecimal() and int(each) > number), default=None)


class _Choice:
    """Keeps the file open that was chosen last."""

    def __init__(self) -> None:
        self._descriptor = NO_FILE

    def choose(self, descriptor: int) -> None:
        self.close()
        self._descriptor = os.dup(descriptor)

    def take(self) -> int:
        descriptor, self._descriptor = self._descriptor, NO_FILE
        return descriptor

    def close(self) -> None:
        if self._descriptor != NO_FILE:
            os.close(self.take())
