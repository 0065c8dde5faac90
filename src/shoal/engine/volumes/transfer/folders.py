"""Examines and replaces the folders of bind mounts. Blocking.

They are the user's, so one that is replaced or has moved away stays as NAME.old-TIME. Only what a failover has left is
ever deleted.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import socket
import subprocess
import time
from collections.abc import Iterable
from itertools import count
from pathlib import Path

from shoal.core.containers.volume import check_volume
from shoal.core.services.data_sources import is_shared_filesystem
from shoal.engine.pool_places import foreign_mounts_below, mounted_entry, stub_entry
from shoal.engine.volumes.transfer.changes import flush, usage_of
from shoal.engine.volumes.transfer.staging import SPARE_BYTES, StagingArea
from shoal.errors import Conflict
from shoal.language.host_paths import is_data_folder
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory, write_atomically
from shoal.lib.mounts import filesystem_of, read_mountinfo
from shoal.lib.units import SECOND_NS
from shoal.model.volumes.calls import FoldersFound, FoundFolder

# a checkout has these in folders that are meant to be empty
_PLACEHOLDERS = frozenset({".gitkeep", ".gitignore", ".keep"})


def copy_name(source: str) -> str:
    """Return the name of the directory for a copy of a volume or folder. Raises InvalidArgument."""
    if is_data_folder(source):
        return f".folder-{hashlib.sha256(source.encode()).hexdigest()}"
    check_volume(source, {})
    return source


class HostFolders:
    """All methods raise OSError. `staging_area` is inside Shoal's own data, which no folder may include."""

    def __init__(self, staging_area: StagingArea) -> None:
        self._staging_area = staging_area
        self._pool = staging_area.pool

    def survey(self, paths: Iterable[str], with_sizes: bool, allows_files: bool = False) -> FoldersFound:
        found = []
        for source in (each for each in paths if Path(each).exists()):
            path, obstacle = Path(source).resolve(), self.obstacle(source, allows_files)
            size_bytes = path.stat().st_size if path.is_file() else None
            if with_sizes and not obstacle:
                size_bytes = usage_of(path).size_bytes
            found.append(FoundFolder(path=source, has_data=_has_data(path), size_bytes=size_bytes, obstacle=obstacle))
        return FoldersFound(folders=tuple(found), free_bytes=self._staging_area.free_bytes() - SPARE_BYTES)

    def obstacle(self, source: str, allows_files: bool = False) -> str:
        """Return why a path can't be copied, or nothing."""
        path = Path(source).resolve()
        if path.exists() and not path.is_dir() and not (allows_files and path.is_file()):
            return "it is a single file, so mount it read-only or mount its folder"
        if not is_data_folder(str(path)) or self._staging_area.root.resolve().is_relative_to(path):
            return "it belongs to the system or to Shoal"
        mounts = foreign_mounts_below(path)
        return f"another filesystem is mounted on {mounts[0]}" if mounts else ""

    def check_replaceable(self, source: str, *, must_be_empty: bool = False, allows_files: bool = False) -> None:
        """Raise Conflict unless a folder can be renamed, or doesn't exist."""
        path, obstacle = Path(source).resolve(), self.obstacle(source, allows_files)
        if (path.is_mount() and not mounted_entry(path)) or path in foreign_mounts_below(path.parent):
            obstacle = "it is a mount point, so keep the data in a folder inside it, or restore with --to"
        elif must_be_empty and not obstacle and _has_data(path):
            obstacle = "it has files already, so rename it if you don't need them"
            if path.is_file():
                obstacle = "it is a single file that exists already, so rename it if you don't need it"
        if obstacle:
            raise Conflict(f"{source} on {socket.gethostname()} can't be moved or replaced: {obstacle}")

    def place_for_old(self, source: str, now_ns: int) -> Path:
        """Return a free path beside a folder."""
        places = (self.old_place(source, at_ns) for at_ns in count(now_ns, SECOND_NS))
        return next(place for place in places if not place.exists())

    def old_place(self, source: str, at_ns: int) -> Path:
        """Return where a folder is that was replaced at this time, if it exists."""
        path, moment = Path(source).resolve(), time.strftime("%Y%m%d-%H%M%S", time.gmtime(at_ns // SECOND_NS))
        return path.with_name(f"{path.name}.old-{moment}")

    def remove_outdated(self, place: Path) -> None:
        """Delete a folder that a failover has left, unless it has become something that others may use."""
        if place.is_symlink() or not place.is_dir() or self.obstacle(str(place)):
            return
        path = place.resolve()
        is_of_other_pool = path.is_mount() and str(path) not in self._pool.mounted()
        if not is_of_other_pool and not is_shared_filesystem(filesystem_of(path, read_mountinfo())):
            self._pool.delete(path)
            remove_tree(path)

    def replace_with(self, copy: Path, source: str, move_id: str, old: Path) -> None:
        """Put a complete copy in a folder's place. A crash leaves the old one there, the new one, or none."""
        path = Path(source).resolve()
        path.parent.mkdir(parents=True, exist_ok=True)
        new = place_for_new(path)
        remove_tree(new)
        self._pool.detach(copy)
        _relocate(copy, new)
        write_atomically(self._origin_file(source), f"{move_id} {self._identity(new)}".encode())
        with self._pool.renaming(source, str(old)):
            if path.exists():
                # two renames, since network filesystems can't swap; tasks wait for a folder that is missing
                path.rename(old)
            new.rename(path)
            sync_directory(path.parent)

    def put_back(self, source: str, move_id: str, old: Path) -> None:
        """Undo `replace_with`, however far it has got."""
        path = Path(source).resolve()
        with self._pool.renaming(source, str(old)):
            if self.has_arrived(source, move_id):
                path.rename(place_for_new(path))
            if old.exists():
                old.rename(path)
        if place_for_new(path).exists():
            sync_directory(path.parent)
            self._pool.delete(place_for_new(path))
            remove_tree(place_for_new(path))

    def has_arrived(self, source: str, move_id: str) -> bool:
        """Whether a folder is the one that this move has brought."""
        with contextlib.suppress(FileNotFoundError):
            return self._origin_file(source).read_text() == f"{move_id} {self._identity(Path(source))}"
        return False

    def _identity(self, path: Path) -> str:
        """A stub and the data that is mounted over it have different inodes."""
        return self._pool.entry_at(path) or str(path.stat().st_ino)

    def retire(self, source: str, now_ns: int) -> None:
        """Rename a folder that has moved away, so that no deployment takes it for the data."""
        if (path := Path(source).resolve()).exists():
            old = self.place_for_old(source, now_ns)
            with self._pool.renaming(source, str(old)):
                path.rename(old)
                sync_directory(path.parent)

    def _origin_file(self, source: str) -> Path:
        return self._staging_area.part("origins") / copy_name(source)


def _has_data(path: Path) -> bool:
    return any(each.name not in _PLACEHOLDERS for each in path.iterdir()) if path.is_dir() else path.exists()


def place_for_new(path: Path) -> Path:
    return path.with_name(f".{path.name}.shoal-new")


def _relocate(directory: Path, place: Path) -> None:
    try:
        directory.rename(place)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        done = subprocess.run(["cp", "-aT", "--", directory, place], capture_output=True, check=False)
        if done.returncode:
            remove_tree(place)
            raise Conflict(done.stderr.decode(errors="replace").partition("\n")[0]) from None
        flush(place.parent)
        if stub_entry(directory):
            # a stub owns its data, which would be deleted with what is left of the copy
            remove_tree(directory)
            sync_directory(directory.parent)
