"""Named volumes on disk: DATA/volumes/NAME with `volume.json` (its settings) and `_data`.

Methods that touch the disk block, and callers serialize them for each name; the others may be called at any time. A
directory without `volume.json` was left incomplete, or was written by a version of Shoal that had no such file: if it
has `_data`, it is a volume without options.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec
import structlog

from shoal.core.containers.volume import check_volume, mount_command, options_text, server_of
from shoal.engine.pool_places import PoolPlaces, foreign_mounts_below
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.clock import Clock
from shoal.lib.disk import syscalls
from shoal.lib.disk.set_aside import read_records, set_aside, setting_aside
from shoal.lib.disk.trees import remove_tree, size_of_tree
from shoal.lib.files import sync_directory, write_atomically
from shoal.model.base import replace
from shoal.model.containers.volume import Volume

_log = structlog.get_logger(__name__)

RECORD_FILE = "volume.json"
DATA = "_data"
# directories being removed; no volume can have this name
REMOVED = ".removed-"
# holds copies of volumes (`engine/volumes/transfer/staging.py`)
COPIES = ".copies"
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2


class LocalVolumes:
    """The volumes in one directory.

    Args:
        root: the directory.
        clock: source of time.
    """

    def __init__(self, root: Path, clock: Clock) -> None:
        self._root = root
        self.copies_root = root / COPIES
        self.pool = PoolPlaces(root.parent)
        self._clock = clock
        self._known: dict[str, Volume] = {}

    def start_up(self) -> None:
        """Load the records and remove incomplete volumes."""
        if self.pool.exists:
            self._open_pool()
        for directory in sorted(self._root.iterdir()):
            if directory.name.startswith(REMOVED):
                with setting_aside(directory):
                    self._delete_pooled_data(directory)
                    self.unmount(directory.name)
                    remove_tree(directory)
            elif directory.name != COPIES:
                self._load(directory)

    def _open_pool(self) -> None:
        from shoal.engine.volumes.pool.pool_file import PoolFile

        try:
            PoolFile(self.pool).open()
        except (ShoalError, OSError) as error:
            _log.error("cannot mount the pool: containers with data in it can't start", reason=str(error))

    def _delete_pooled_data(self, directory: Path) -> None:
        if self.pool.is_mounted:
            self.pool.delete_below(directory)

    def _load(self, directory: Path) -> None:
        """Read a volume. Data is never moved: if its record is damaged, it is a volume without options."""
        record, data = directory / RECORD_FILE, directory / DATA
        has_record = record.exists()
        if volume := read_records([record] if has_record else [], Volume).get(record):
            # a crash may have interrupted its renaming
            self._known[directory.name] = replace(volume, name=directory.name)
        elif data.is_dir() and (not has_record or any(data.iterdir())):
            self._known[directory.name] = self._write(
                Volume(name=directory.name, created_at_ns=directory.stat().st_ctime_ns)
            )
        elif has_record:
            # its options may have mounted something here, which an empty directory must not stand in for
            set_aside(directory, "the volume's record is damaged, and it has no data on this disk")
        else:
            _log.info("removing the remains of a volume", name=directory.name, reason="it has no data")
            with setting_aside(directory):
                remove_tree(directory)

    def path(self, name: str) -> Path:
        """Return the directory of a volume's data."""
        return self._root / name / DATA

    def get(self, name: str) -> Volume:
        """Return a volume. Raises NotFound."""
        volume = self._known.get(name)
        if volume is None:
            raise NotFound(f"get {name}: no such volume")
        return self._located(volume)

    def has(self, name: str) -> bool:
        """Whether a volume exists."""
        return name in self._known

    def list(self) -> tuple[Volume, ...]:
        """Return all volumes by name."""
        return tuple(self._located(volume) for _, volume in sorted(self._known.copy().items()))

    def _located(self, volume: Volume) -> Volume:
        return replace(volume, mountpoint=f"{self._root}/{volume.name}/{DATA}")

    def create(self, name: str, options: Mapping[str, str], labels: Mapping[str, str]) -> Volume:
        """Return the volume of that name, creating it with these options and labels if it doesn't exist.

        Raises:
            InvalidArgument, Unimplemented: see `check_volume`.
        """
        check_volume(name, options)
        if name in self._known:
            return self.get(name)
        volume = Volume(name=name, labels=dict(labels), options=dict(options), created_at_ns=self._clock.now_ns())
        self._known[name] = self._write(volume)
        self.path(name).mkdir(exist_ok=True, mode=0o755)
        _log.info("volume created", name=name)
        return self._located(volume)

    def set_labels(self, name: str, labels: Mapping[str, str]) -> None:
        self._known[name] = self._write(replace(self._known[name], labels=dict(labels)))

    def rename(self, former_name: str, name: str, labels: Mapping[str, str]) -> None:
        """Give a volume a name that no other has, and new labels. A crash leaves it whole, under one of its names."""
        check_volume(name, {})
        (self._root / former_name).rename(self._root / name)
        self._known[name] = replace(self._known.pop(former_name), name=name)
        self.set_labels(name, labels)

    def _write(self, volume: Volume) -> Volume:
        directory = self._root / volume.name
        directory.mkdir(exist_ok=True, mode=0o701)
        write_atomically(directory / RECORD_FILE, msgspec.json.encode(volume))
        sync_directory(self._root)
        return volume

    def provide(self, name: str) -> Path:
        """Return the directory of a volume's data, mounted if it has options.

        Raises:
            NotFound: there is no such volume.
            ShoalError: it can't be mounted.
        """
        volume, path = self.get(name), self.path(name)
        path.mkdir(exist_ok=True, mode=0o755)
        self.pool.require(path)
        if volume.options and not self._mounts(name):
            _mount(volume, path)
        return path

    def needs_mount(self, name: str) -> bool:
        """Whether a volume exists and has options."""
        volume = self._known.get(name)
        return volume is not None and bool(volume.options)

    def unmount(self, name: str) -> None:
        """Unmount everything in a volume's directory. Earlier versions may have mounted it several times."""
        for place in self._mounts(name):
            syscalls.unmount(place)

    def _mounts(self, name: str) -> Sequence[Path]:
        # `Path.is_mount` misses a directory that is bound from the same filesystem
        return foreign_mounts_below((self._root / name).resolve())

    def remove(self, name: str) -> None:
        """Remove a volume and its data. Raises NotFound, or ShoalError if its mount is busy."""
        volume, path = self.get(name), self.path(name)
        if volume.options:
            self.unmount(name)
        # deleting would reach into data that isn't the volume's own
        if mounts := self._mounts(name):
            raise ShoalError(f"remove {name}: something is mounted on {mounts[0]}; unmount it first")
        # a single rename: after a crash there is either the whole volume or none
        gone = self._root / f"{REMOVED}{name}"
        with contextlib.suppress(FileNotFoundError):  # removed by hand
            path.parent.rename(gone)
        sync_directory(self._root)
        del self._known[name]
        with setting_aside(gone):
            self._delete_pooled_data(gone)
            remove_tree(gone)
        _log.info("volume removed", name=name)

    def replace_with(self, directory: Path, place_for_old: Path | None) -> None:
        """Make a complete copy on the same filesystem the volume of its name. A crash leaves the old one or the new.

        Raises:
            Conflict: the volume exists, and there is no place for it.
        """
        name = directory.name
        if name not in self._known or not (self._root / name).exists():
            directory.rename(self._root / name)
        elif place_for_old is None:
            raise Conflict(f"a volume {name} has been created on this node meanwhile")
        else:
            # by way of that place, so that the old data is never among what is removed after a crash
            directory.rename(place_for_old)
            sync_directory(place_for_old.parent)
            exchange(place_for_old, self._root / name)
        self._load(self._root / name)
        sync_directory(self._root)

    def give_up(self, name: str, place: Path) -> None:
        """Move a volume's directory to another place on the same filesystem, so that it is a volume no more."""
        (self._root / name).rename(place)
        del self._known[name]
        sync_directory(place.parent)
        sync_directory(self._root)

    def size_bytes(self, name: str) -> int:
        """Return the size of a volume's data, not counting filesystems mounted from elsewhere."""
        if self.get(name).options:
            return 0
        return size_of_tree(self.path(name))


def exchange(one: Path, other: Path) -> None:
    """Swap two directories in one step. Raises OSError."""
    library = ctypes.CDLL(None, use_errno=True)
    if library.renameat2(_AT_FDCWD, bytes(one), _AT_FDCWD, bytes(other), _RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(other))


def _mount(volume: Volume, path: Path) -> None:
    server = server_of(volume.options)
    address = ""
    if server:
        try:
            address = str(socket.getaddrinfo(server, None)[0][4][0])
        except OSError as error:
            raise ShoalError(f"error resolving passed in network volume address {server}: {error}") from error
    done = subprocess.run(
        mount_command(volume.options, str(path), address), capture_output=True, text=True, check=False
    )
    if done.returncode:
        words = options_text(volume.options)
        raise ShoalError(f"failed to mount local volume {volume.name} ({words}): {done.stderr.strip()}")
