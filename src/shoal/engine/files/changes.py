"""Changes a container has made to its image's files (`docker diff`), from its own layer and the image's. Blocking.

The container may change its layer meanwhile, so the walk uses descriptors and never follows symbolic links.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.engine.files.copying import is_opaque, is_whiteout
from shoal.lib.disk.trees import Entry, walk_path
from shoal.model.containers.container import ChangeKind, FileChange

# no path that the kernel accepts is deeper; the list would grow with the square of the depth
MAX_DEPTH = 2048


def changes_of(upper: Path, layers: tuple[Path, ...]) -> tuple[FileChange, ...]:
    """Return the changes, by path.

    Args:
        upper: the container's own layer.
        layers: the image's layer directories, topmost first.
    """
    if not upper.is_dir():
        return ()
    with walk_path(upper, enters=lambda entry: entry.depth < MAX_DEPTH) as entries:
        return tuple(_changes((entry for entry in entries if not entry.is_left), layers))


def _changes(entries: Iterable[Entry], layers: tuple[Path, ...]) -> Iterator[FileChange]:
    # for each directory that the walk is in: its path, and the directories of the image that merge into it
    above = [("", layers)]
    for entry in entries:
        del above[entry.depth + 1 :]
        prefix, merged = above[-1]
        path, was_there = f"{prefix}/{entry.name}", _is_in(merged, entry.name)
        if is_whiteout(entry.status):
            if was_there:
                yield FileChange(path=path, kind=ChangeKind.DELETED)
            continue
        yield FileChange(path=path, kind=ChangeKind.MODIFIED if was_there else ChangeKind.ADDED)
        if entry.descriptor is not None:
            above.append((path, merged_directories(merged, entry.name)))
            yield from _hidden(entry.descriptor, *above[-1])


def _hidden(descriptor: int, path: str, layers: tuple[Path, ...]) -> Iterator[FileChange]:
    """If a directory was recreated, everything that was in it is gone, except what exists again."""
    if is_opaque(f"/proc/self/fd/{descriptor}"):
        there = set(os.listdir(descriptor))
        for hidden in sorted({entry.name for layer in layers for entry in layer.iterdir()} - there):
            if _is_in(layers, hidden):
                yield FileChange(path=f"{path}/{hidden}", kind=ChangeKind.DELETED)


def _is_in(layers: tuple[Path, ...], name: str) -> bool:
    """Whether merged directories, topmost first, contain an entry."""
    for layer in layers:
        try:
            return not is_whiteout((layer / name).lstat())
        except OSError:
            continue
    return False


def merged_directories(layers: tuple[Path, ...], name: str) -> tuple[Path, ...]:
    """Return the directories that merge into an entry of merged directories, topmost first."""
    found = []
    for layer in layers:
        below = layer / name
        try:
            status = below.lstat()
        except OSError:
            continue
        if not stat.S_ISDIR(status.st_mode):
            break
        found.append(below)
        if is_opaque(below):
            break
    return tuple(found)
