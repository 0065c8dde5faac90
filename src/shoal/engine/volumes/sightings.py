"""Looks for databases in a volume or folder, and for the locks that containers hold there. Blocking."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from shoal.core.databases.files import HEAD_BYTES, is_database_file, may_be_database_file, server_of_directory
from shoal.engine.runtime.rootless import pids_beside
from shoal.lib.disk import syscalls
from shoal.model.volumes.kinds import Sighting

# These limit the walk of a routine look, however many uploads there are.
MAX_DIRECTORIES = 100
MAX_ENTRIES_PER_DIRECTORY = 500
_MOUNT_ID = re.compile(r"^mnt_id:.*", re.MULTILINE)
# since Linux 4.1; the number after the colon only counts the locks of the file
_LOCK = re.compile(r"^lock:\s+\d+:(.*)", re.MULTILINE)


class _OpenFile(NamedTuple):
    """`path` is relative to the mount."""

    pid: int
    path: str
    locks: list[str]


def find_databases(root: Path, mounted_at: Sequence[tuple[int, str]], known: Sighting, is_thorough: bool) -> Sighting:
    """Look where something was found before, at open files, and at the upper directories, or all if `is_thorough`."""
    opened = open_paths(mounted_at)[:MAX_ENTRIES_PER_DIRECTORY]
    known_file = os.fsdecode(known.database_file)
    files = [path for path in (known_file, *opened) if path and _is_database(root, path)]
    hints = {os.fsdecode(known.server_directory), *(str(Path(path).parent) for path in opened)} - {""}
    listings = chain(((each, _entries(root, each, None)) for each in sorted(hints)), _walk(root, is_thorough))
    for directory, entries in listings:
        if server := server_of_directory((root / directory).name, entries):
            version = _first_line(root, f"{directory}/{server.version_file}") if server.version_file else ""
            return Sighting(server_directory=os.fsencode(directory), server_version=version)
        if not files:
            names = (name for name, is_directory in entries.items() if not is_directory)
            names = (name for name in names if is_thorough or may_be_database_file(name))
            files = [path for name in names if _is_database(root, path := f"{directory}/{name}")]
    return Sighting(database_file=os.fsencode(files[0]) if files else b"")


def open_paths(mounted_at: Sequence[tuple[int, str]]) -> list[str]:
    """Return what containers have open in a mount, relative to that."""
    return sorted({each.path for each in _open_files(mounted_at)})


def held_locks(mounted_at: Sequence[tuple[int, str]]) -> frozenset[str]:
    """Return a text for each lock, which stays the same for as long as its process holds it."""
    return frozenset(f"{each.pid} {lock}" for each in _open_files(mounted_at) for lock in each.locks)


def _walk(root: Path, is_thorough: bool) -> Iterator[tuple[str, dict[str, bool]]]:
    directories = ["."]
    for directory in islice(directories, None if is_thorough else MAX_DIRECTORIES):
        entries = _entries(root, directory, None if is_thorough else MAX_ENTRIES_PER_DIRECTORY)
        directories += [f"{directory}/{name}" for name, is_directory in entries.items() if is_directory]
        yield directory, entries


def _entries(root: Path, directory: str, limit: int | None) -> dict[str, bool]:
    """Return the names in a directory of the same filesystem, with whether they are directories."""
    with contextlib.suppress(OSError), _opened(root, directory, os.O_DIRECTORY) as descriptor:
        if os.fstat(descriptor).st_dev == root.stat().st_dev:
            with os.scandir(descriptor) as entries:
                return {entry.name: entry.is_dir(follow_symlinks=False) for entry in islice(entries, limit)}
    return {}


def _is_database(root: Path, path: str) -> bool:
    head = _head_of(root, path)
    return head is not None and is_database_file(path, head)


def _first_line(root: Path, path: str) -> str:
    return (_head_of(root, path) or b"").partition(b"\n")[0].decode(errors="replace")


def _head_of(root: Path, path: str) -> bytes | None:
    # opening a pipe or a device may have effects
    with contextlib.suppress(OSError):
        if stat.S_ISREG((root / path).lstat().st_mode):
            with _opened(root, path, os.O_NONBLOCK) as descriptor:
                return os.read(descriptor, HEAD_BYTES)
    return None


@contextlib.contextmanager
def _opened(root: Path, path: str, flags: int) -> Iterator[int]:
    """A container may put a link anywhere on the way. Access times stay as they are."""
    descriptor = syscalls.open_beneath(root, path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NOATIME | flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _open_files(mounted_at: Sequence[tuple[int, str]]) -> Iterator[_OpenFile]:
    """Yield what the processes of containers have open in a mount. Processes and files may go at any moment."""
    for first_pid, target in mounted_at:
        try:
            mount_path, mount_id = _mount_of(first_pid, target)
        except OSError:
            continue
        for pid in pids_beside(first_pid):
            with contextlib.suppress(OSError):
                yield from _open_files_of(pid, mount_path, mount_id)


def _mount_of(pid: int, target: str) -> tuple[str, list[str]]:
    """Return the path of a container's mount without links, and its id."""
    descriptor = syscalls.open_in_root(Path(f"/proc/{pid}/root"), target, os.O_PATH)
    try:
        path = os.readlink(f"/proc/self/fd/{descriptor}")  # noqa: PTH115
        return path, _MOUNT_ID.findall(Path(f"/proc/self/fdinfo/{descriptor}").read_text())
    finally:
        os.close(descriptor)


def _open_files_of(pid: int, mount_path: str, mount_id: list[str]) -> Iterator[_OpenFile]:
    for number in os.listdir(f"/proc/{pid}/fd"):  # noqa: PTH208
        with contextlib.suppress(OSError):
            path = os.readlink(f"/proc/{pid}/fd/{number}")  # noqa: PTH115
            if not f"{path}/".startswith(f"{mount_path}/"):
                continue
            details = Path(f"/proc/{pid}/fdinfo/{number}").read_text()
            # another volume may be mounted inside this one
            if _MOUNT_ID.findall(details) == mount_id:
                yield _OpenFile(pid, path.removeprefix(mount_path).lstrip("/"), _LOCK.findall(details))
