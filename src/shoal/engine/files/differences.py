"""Compares a directory of two images. Blocking. Nothing changes a layer while it is read."""

from __future__ import annotations

import filecmp
import stat
from collections import deque
from pathlib import Path, PurePosixPath

from shoal.core.databases.files import HEAD_BYTES, is_database_file, is_database_folder
from shoal.engine.files.changes import merged_directories
from shoal.engine.files.copying import is_whiteout

# a task's start waits for the comparison
MAX_ENTRIES, MAX_BYTES = 20_000, 200 << 20

Layers = tuple[Path, ...]


def differing_file(old: Layers, new: Layers, directory: str) -> str:
    """Return a path below `directory` that the images don't have alike; empty if none is found within the limits.

    The layers are topmost first. A database that a build has set up differs each time, and so is left out.
    """
    for name in PurePosixPath(directory).parts[1:]:
        old, new = merged_directories(old, name), merged_directories(new, name)
    unvisited = deque([(PurePosixPath(), old, new)])
    entry_count = read_bytes = 0
    while unvisited:
        path, old, new = unvisited.popleft()
        if old == new:
            continue
        before, after = entries_of(old), entries_of(new)
        if is_database_folder([*before, *after]):
            continue
        for name in sorted(before.keys() | after.keys()):
            files = [entry for entry in (before.get(name), after.get(name)) if entry and not is_directory(entry)]
            entry_count += 1
            read_bytes += sum(file.lstat().st_size for file in files) if len(set(files)) == 2 else 0
            if entry_count > MAX_ENTRIES or read_bytes > MAX_BYTES:
                return ""
            if not files:
                unvisited.append((path / name, merged_directories(old, name), merged_directories(new, name)))
            elif not _are_alike(files) and not any(map(is_database, files)):
                return str(path / name)
    return ""


def entries_of(layers: Layers) -> dict[str, Path]:
    topmost = {entry.name: entry for layer in reversed(layers) for entry in layer.iterdir()}
    return {name: entry for name, entry in topmost.items() if not is_whiteout(entry.lstat())}


def is_directory(entry: Path) -> bool:
    return stat.S_ISDIR(entry.lstat().st_mode)


def _are_alike(files: list[Path]) -> bool:
    """`files`: one from each image that has it. Links are never followed, since they would lead to the host's files."""
    if len(files) < 2:
        return False
    one, other = files
    kind = stat.S_IFMT(one.lstat().st_mode)
    if one == other or kind != stat.S_IFMT(other.lstat().st_mode):
        return one == other
    if kind == stat.S_IFLNK:
        return one.readlink() == other.readlink()
    return kind != stat.S_IFREG or filecmp.cmp(one, other, shallow=False)


def is_database(file: Path) -> bool:
    if not stat.S_ISREG(file.lstat().st_mode):
        return False
    with file.open("rb") as content:
        return is_database_file(file.name, content.read(HEAD_BYTES))
