"""Stamps on disk: a file for each in `DATA/volumes/.copies/stamps`, and an extended attribute on its directory.

The attribute shares the fate of the data, whichever disk that is on. Containers can't see its namespace, `trusted`.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

import msgspec

from shoal.core.services.data_sources import bound_folder, is_folder
from shoal.engine.pool_places import mounted_entry, stub_entry
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.engine.volumes.sightings import find_databases, held_locks
from shoal.lib.disk import syscalls
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import make_private_directory, sync_directory, write_atomically
from shoal.lib.threads import in_own_thread
from shoal.model.base import replace
from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.stamps import Directory, LocalStamp, Write

ATTRIBUTE = "trusted.shoal.stamp"
SAMPLE_SIZE = 500
_NO_DATA_SUFFIXES = (".pid", ".lock", "lost+found")
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class StampFiles:
    """Implements `StampDisk`. Each call has its own thread, since a folder may be on a server that hangs."""

    def __init__(self, volumes: LocalVolumes, daemon_id: str) -> None:
        self._volumes = volumes
        self._root = volumes.copies_root / "stamps"
        self.daemon_id = daemon_id

    def load(self) -> list[LocalStamp]:
        return list(read_records(self._root.glob("*.json"), LocalStamp).values())

    async def inspect(self, source: str, mounted_at: Sequence[tuple[int, str]], sampled: bytes) -> Directory:
        return await in_own_thread(self._inspect, source, mounted_at, sampled)

    async def find_databases(
        self, source: str, mounted_at: Sequence[tuple[int, str]], known: Sighting, is_thorough: bool
    ) -> Sighting:
        path = self._path(source)
        return await in_own_thread(find_databases, path, mounted_at, known, is_thorough) if path else known

    async def held_locks(self, mounted_at: Sequence[tuple[int, str]]) -> frozenset[str]:
        return await in_own_thread(held_locks, mounted_at)

    async def mark(self, source: str, generation: int) -> bool:
        return await in_own_thread(self._mark, source, generation)

    async def save(self, local: LocalStamp) -> None:
        await in_own_thread(self._save, local)

    async def forget(self, source: str) -> None:
        await in_own_thread(self._file(source).unlink)

    def _inspect(self, source: str, mounted_at: Sequence[tuple[int, str]], sampled: bytes) -> Directory:
        path, volumes_root = self._path(source), self._volumes.copies_root.parent
        # the disk of a volume that was removed is still mounted
        real = Path(os.path.realpath(path or volumes_root))
        places = (real, *real.parents)
        found = Directory(
            mount_points=tuple(str(each) for each in _mount_points(places) if not mounted_entry(each)),
            is_stub=any(map(stub_entry, places)),
        )
        if path is None or not path.is_dir():
            return found
        status = path.stat()
        marked_by, marked_generation = _read_mark(path)
        has_entries, has_files = _read_entries(path)
        others = (each.st_ino for each in _marked_mounts(mounted_at) if not os.path.samestat(each, status))
        return replace(
            found,
            inode=status.st_ino,
            marked_by=marked_by,
            marked_generation=marked_generation,
            has_files=has_files,
            has_entries=has_entries,
            modified_at_ns=status.st_mtime_ns,
            root_inode=volumes_root.stat().st_ino if path.is_relative_to(volumes_root) else 0,
            last_write=_last_write(path, sampled),
            open_inode=next(others, 0),
        )

    def _mark(self, source: str, generation: int) -> bool:
        if (path := self._path(source)) is None:
            return False
        try:
            os.setxattr(path, ATTRIBUTE, f"{self.daemon_id} {generation}".encode())
            sync_directory(path)
        except OSError:
            # as on NFS, or without root
            return False
        return True

    def _save(self, local: LocalStamp) -> None:
        if not self._root.exists():
            make_private_directory(self._root)
            for parent in self._root.parents[:2]:
                sync_directory(parent)
        write_atomically(self._file(local.source), msgspec.json.encode(local))

    def _file(self, source: str) -> Path:
        return self._root / f"{hashlib.sha256(source.encode()).hexdigest()}.json"

    def _path(self, source: str) -> Path | None:
        """Return None for a volume that doesn't exist, or whose files can only be seen while it is mounted."""
        if is_folder(source):
            return Path(source)
        if not self._volumes.has(source):
            return None
        options = self._volumes.get(source).options
        if folder := bound_folder(options):
            return Path(folder)
        return None if options else self._volumes.path(source)


def _mount_points(places: Sequence[Path]) -> Iterator[Path]:
    """Like `ismount`, which would resolve each of these paths again. They lead upwards, and end with the root."""
    devices = list(map(_device_of, places))
    for place, device, device_above in zip(places, devices, [*devices[1:], None], strict=True):
        if device is not None and device != device_above:
            yield place


def _device_of(path: Path) -> int | None:
    try:
        return path.lstat().st_dev
    except OSError:
        return None


def _read_mark(directory: Path | int) -> tuple[str, int]:
    try:
        daemon_id, _, generation = os.getxattr(directory, ATTRIBUTE).decode().partition(" ")
        return daemon_id, int(generation)
    except (OSError, ValueError):
        return "", 0


def _read_entries(path: Path) -> tuple[bool, bool]:
    """Return whether a directory has any entries, and whether one of them may be data."""
    has_entries = False
    with os.scandir(path) as entries:
        for entry in entries:
            has_entries = True
            is_stored = entry.is_symlink() or entry.is_file() or entry.is_dir()
            if is_stored and not entry.name.endswith(_NO_DATA_SUFFIXES):
                return True, True
    return has_entries, False


def _last_write(root: Path, sampled: bytes) -> Write:
    """If `sampled` was removed or renamed, a directory above it is newer. So the time only falls if the data does."""
    known, times = Path(os.fsdecode(sampled)), [(0, "")]
    for name in (*map(str, (known, *known.parents)), *islice(_top_down(root), SAMPLE_SIZE)):
        with contextlib.suppress(OSError):
            status = os.lstat(f"{root}/{name}")
            # a program may have set a time in the future
            times.append((min(status.st_mtime_ns, status.st_ctime_ns), name))
    at_ns, name = max(times)
    return Write(at_ns=at_ns, path=os.fsencode(name))


def _top_down(root: Path) -> Iterator[str]:
    """Yield the relative paths in a directory's own filesystem, level by level, and leave their access times alone."""
    folders, device = ["."], root.stat().st_dev
    for folder in folders:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            descriptor = os.open(f"{root}/{folder}", _DIRECTORY_FLAGS | os.O_NOFOLLOW | os.O_NOATIME)
            stack.callback(os.close, descriptor)
            for entry in stack.enter_context(os.scandir(descriptor)):
                if entry.is_dir(follow_symlinks=False):
                    if entry.stat(follow_symlinks=False).st_dev != device:
                        continue
                    folders.append(f"{folder}/{entry.name}")
                yield f"{folder}/{entry.name}"


def _marked_mounts(mounted_at: Sequence[tuple[int, str]]) -> Iterator[os.stat_result]:
    """Yield what processes see at these paths. Without a mark, it is a subpath or something that they have mounted."""
    for pid, target in mounted_at:
        with contextlib.suppress(OSError):
            descriptor = syscalls.open_in_root(Path(f"/proc/{pid}/root"), target, _DIRECTORY_FLAGS)
            try:
                if any(_read_mark(descriptor)):
                    yield os.fstat(descriptor)
            finally:
                os.close(descriptor)
