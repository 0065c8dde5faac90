"""Gives the untouched directories of a volume the files of an image (core/data/volumes/image_files.py). Blocking.

Each file is replaced by a rename, and the ledger names it before that. Containers may write to the volume meanwhile,
so no symbolic link in it is followed.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import posixpath
import shutil
import stat
import time
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path, PurePosixPath

import msgspec

from shoal.core.data.volumes.image_files import Files, Ledger, has_own_files, is_untouched, mark_for, wanted_files
from shoal.core.project_files.databases import is_database_folder
from shoal.engine.files.changes import merged_directories
from shoal.engine.files.differences import Layers, entries_of, is_database, is_directory
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.written_files import move_entry
from shoal.lib.files import sync_directory, write_atomically
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace

# beside the volume's data, where no container sees them
LEDGER_FILE, STAGED_FILE, DROPPED_FOLDER = "image-files.json", "image-file.staged", "dropped"
DROPPED_KEPT_NS = 30 * 24 * 3600 * SECOND_NS
ROOT = "."
# On each directory, for what an image has put there. Unlike the ledger, it is a part of snapshots and copies.
MARK_ATTRIBUTE = "user.shoal.image-files"
# on the top directory: the last image that it has followed, and the mounts whose images it follows
IMAGE_ATTRIBUTE, OWNERS_ATTRIBUTE = "user.shoal.image", "user.shoal.image-owners"


class ImageTree:
    """What an image has below a mount point, except a database that its build has set up."""

    def __init__(self, image_id: str, layers: Layers, target: str) -> None:
        self.image_id = image_id
        # by the path of each directory: itself, and the entries that are no directories
        self.folders: dict[str, Path] = {}
        self.entries: dict[str, dict[str, Path]] = {}
        for name in PurePosixPath(target).parts[1:]:
            layers = merged_directories(layers, name)
        unvisited = [(ROOT, layers)] if layers else []
        for path, merged in unvisited:
            entries = entries_of(merged)
            if is_database_folder(entries):
                continue
            folders = [name for name, entry in entries.items() if is_directory(entry)]
            self.folders[path] = merged[0]
            self.entries[path] = {name: entry for name, entry in entries.items() if _is_stored(entry)}
            unvisited += [(_below(path, name), merged_directories(merged, name)) for name in folders]

    def digests(self) -> dict[str, dict[str, str]]:
        return {path: {name: _digest(each) for name, each in files.items()} for path, files in self.entries.items()}


class FilledVolume:
    """`place`: the directory of a local volume's files. Callers serialize their calls for a volume."""

    def __init__(self, place: Path, pool: PoolPlaces) -> None:
        # no rename leads into a place that is a mount
        self._data = pool.behind(place)
        self._ledger_file = place.parent / LEDGER_FILE
        self._dropped_folder = place.parent / DROPPED_FOLDER
        self._began_at_ns = time.time_ns()
        self.ledger = Ledger()
        # without a ledger, the volume is compared with the images again
        with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
            self.ledger = msgspec.json.decode(self._ledger_file.read_bytes(), type=Ledger)

    def claim(self, owner: str, tree: ImageTree) -> None:
        """Let the volume follow a mount's images from now on, if its files have come from this one."""
        directories = tree.digests()
        if not any(directories.values()):
            return
        if self.ledger.owners:
            if all(
                files.items() <= self.ledger.directories.get(path, {}).items() for path, files in directories.items()
            ):
                self._save(owners=(*self.ledger.owners, owner))
        elif owner in self._marked_owners() or any(
            files and self._has_any(path, files) for path, files in directories.items()
        ):
            self._save(owners=(owner,), directories=directories)

    def _marked_owners(self) -> list[str]:
        try:
            return os.fsdecode(os.getxattr(self._data, OWNERS_ATTRIBUTE)).split("\0")
        except OSError:
            return []

    def is_up_to_date(self, image_id: str) -> bool:
        return self.ledger.image_id == image_id and self.ledger.inode == self._data.stat().st_ino

    def _marked_directories(self) -> Iterator[tuple[str, dict[str, str]]]:
        """Yield the directories that are as some image has left them, with their files."""
        paths = [ROOT]
        for path in paths:
            with contextlib.suppress(OSError), self._opened(path) as folder:
                mark = os.getxattr(folder, MARK_ATTRIBUTE)
                entries = list(folder.iterdir())
                paths += [_below(path, entry.name) for entry in entries if is_directory(entry)]
                files = list(filter(_is_stored, entries))
                if mark.startswith(b"%d " % len(files)):
                    found = {entry.name: _digest(entry) for entry in files}
                    if mark == mark_for(path, found):
                        yield path, found

    def _mark(self, path: str, files: Files, *, keeps_earlier: bool = False) -> None:
        # some filesystems have no such attributes
        with contextlib.suppress(OSError), self._opened(path) as folder:
            os.setxattr(folder, MARK_ATTRIBUTE, mark_for(path, files), os.XATTR_CREATE if keeps_earlier else 0)

    def _take_stock(self, image_id: str) -> None:
        """Bring the ledger in line with a directory that is new to it, such as a restored one."""
        directories = self.ledger.directories | dict(self._marked_directories())
        with contextlib.suppress(OSError):
            if os.getxattr(self._data, IMAGE_ATTRIBUTE).decode() != image_id:
                # no task has removed these: a later image has added them
                directories = {path: files for path, files in directories.items() if (self._data / path).is_dir()}
        for path, files in directories.items():
            self._mark(path, files, keeps_earlier=True)
        self._save(directories=directories, inode=self._data.stat().st_ino)

    def _has_any(self, path: str, files: Files) -> bool:
        with contextlib.suppress(OSError), self._opened(path) as folder:
            present = (name for name in files if os.path.lexists(folder / name) and _is_stored(folder / name))
            return any(_digest(folder / name) == files[name] for name in present)
        return False

    def follow(self, tree: ImageTree, *, is_overlapping: bool, is_in_use: bool) -> str:
        """Return the path of a file that differs from the image's and stays, or nothing. Raises OSError.

        `is_overlapping`: a task of another image still runs on the volume. `is_in_use`: some container can write there.
        """
        if self.ledger.inode != self._data.stat().st_ino:
            self._take_stock(tree.image_id)
        self._remove_old_dropped_files()
        wanted, ledger = tree.digests(), self.ledger
        if not has_own_files(wanted):
            self._save(image_id=tree.image_id)
            return ""
        changes: dict[str, dict[str, str]] = {}
        present: dict[str, dict[str, str]] = {}
        hidden, left_behind = "", list[str]()
        # a file and a directory can't both have a name
        keeps_dropped = is_overlapping and not _has_changed_kinds(ledger.directories, wanted)
        for path in sorted({*wanted, *ledger.directories, *ledger.pending}, key=_depth):
            before, of_image = ledger.directories.get(path), wanted.get(path)
            is_held = any(PurePosixPath(path).is_relative_to(each) for each in left_behind)
            if (before == of_image or is_held) and path not in ledger.pending:
                continue
            found = self._untouched_files(path, of_image or {}, changes, is_in_use=is_in_use)
            if found is not None:
                present[path] = found
                changes[path] = wanted_files(found, of_image or {}, is_overlapping=keeps_dropped)
            elif differing := sorted((before or {}).items() ^ (of_image or {}).items()):
                hidden = hidden or _below(path, differing[0][0])
                # its files may be a program that needs those below it in their own version
                left_behind += [path] if of_image is not None else []
        self._save(image_id="", directories=ledger.directories | present, pending=changes)
        dropped = [path for path, files in changes.items() if path not in wanted and not files]
        for path in dropped:
            self._change(path, present[path], {}, tree)
        self._remove_folders(dropped)
        for path, files in changes.items():
            if path not in dropped:
                self._change(path, present[path], files, tree)
                self._mark(path, files)
        directories = {path: files for path, files in (ledger.directories | changes).items() if path not in dropped}
        with contextlib.suppress(OSError):
            os.setxattr(self._data, IMAGE_ATTRIBUTE, tree.image_id.encode())
            os.setxattr(self._data, OWNERS_ATTRIBUTE, os.fsencode("\0".join(ledger.owners)))
        is_done = not is_overlapping and not (hidden and is_in_use)
        self._save(image_id=tree.image_id if is_done else "", directories=directories, pending={})
        return hidden

    def _untouched_files(
        self, path: str, of_image: Files, changing: Collection[str], *, is_in_use: bool
    ) -> dict[str, str] | None:
        """Return the files of a directory that may follow the image; None for any other."""
        known = {*self.ledger.directories.get(path, ()), *self.ledger.pending.get(path, ()), *of_image}
        is_new = path not in self.ledger.directories or path in self.ledger.pending
        parent = posixpath.dirname(path) or ROOT
        try:
            with self._opened(path) as folder:
                files = [entry for entry in folder.iterdir() if _is_stored(entry)]
                if any(entry.name not in known for entry in files):
                    return None
                # a server that has it open would go on writing to the replaced file
                if is_in_use and any(map(is_database, files)):
                    return None
                found = {entry.name: _digest(entry) for entry in files}
        except FileNotFoundError:
            if is_new and (parent in changing or self._untouched_files(parent, {}, (), is_in_use=False) is not None):
                return {}
            return None
        except NotADirectoryError:
            # the image has had a file of this name, which goes with the change of its directory
            return {} if is_new and parent in changing else None
        # a volume that was emptied has been filled anew
        is_up_to_date = bool(found) and found == of_image
        return found if is_up_to_date or is_untouched(self.ledger, path, found) else None

    def _change(self, path: str, before: Files, after: Files, tree: ImageTree) -> None:
        if path in tree.folders and path != ROOT:
            with self._opened(posixpath.dirname(path)) as parent, contextlib.suppress(FileExistsError):
                (parent / posixpath.basename(path)).mkdir(mode=0o700)
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), self._opened(path) as folder:
            if not before and path in tree.folders and path != ROOT and not any(folder.iterdir()):
                _copy_owner_and_mode(tree.folders[path], folder)
            for name in after:
                is_taken = os.path.lexists(folder / name) and is_directory(folder / name)
                if before.get(name) != after[name] and not is_taken:
                    self._put(tree.entries[path][name], folder / name)
            for name in before.keys() - after.keys():
                self._set_aside(folder / name, path)
            sync_directory(folder)

    def _set_aside(self, entry: Path, path: str) -> None:
        """A dropped file may be an upload that an image once brought along by accident."""
        with contextlib.suppress(FileNotFoundError):
            place = self._dropped_folder / str(self._began_at_ns) / path
            place.mkdir(parents=True, exist_ok=True)
            move_entry(entry, place / entry.name)

    def _remove_old_dropped_files(self) -> None:
        for folder in self._dropped_folder.glob("[0-9]*"):
            if int(folder.name) + DROPPED_KEPT_NS < self._began_at_ns:
                shutil.rmtree(folder)

    def _put(self, source: Path, place: Path) -> None:
        """The copy has the present time, since web servers tell versions apart by that."""
        staged = self._data.parent / STAGED_FILE
        staged.unlink(missing_ok=True)
        shutil.copyfile(source, staged, follow_symlinks=False)
        if source.is_symlink():
            os.lchown(staged, source.lstat().st_uid, source.lstat().st_gid)
        else:
            _copy_owner_and_mode(source, staged)
            with staged.open("rb") as file:
                os.fsync(file.fileno())
        staged.rename(place)

    def _remove_folders(self, paths: Collection[str]) -> None:
        """One with a task's subdirectory stays."""
        for path in sorted(set(paths) - {ROOT}, key=_depth, reverse=True):
            with contextlib.suppress(OSError), self._opened(posixpath.dirname(path)) as parent:
                (parent / posixpath.basename(path)).rmdir()

    @contextlib.contextmanager
    def _opened(self, path: str) -> Iterator[Path]:
        """Raises NotADirectoryError if a part of the path is a link."""
        with contextlib.ExitStack() as stack:
            folder = self._data
            for name in (ROOT, *PurePosixPath(path).parts):
                descriptor = os.open(f"{folder}/{name}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
                stack.callback(os.close, descriptor)
                folder = Path(f"/proc/self/fd/{descriptor}")
            yield folder

    def _save(self, **changes: object) -> None:
        self.ledger = replace(self.ledger, **changes)
        write_atomically(self._ledger_file, msgspec.json.encode(self.ledger))


def _has_changed_kinds(before: Mapping[str, Files], after: Mapping[str, Files]) -> bool:
    """Whether a path is a file in one tree, and a directory in the other."""
    pairs = ((before, after), (after, before))
    return any(_below(path, name) in other for one, other in pairs for path in one for name in one[path])


def _below(path: str, name: str) -> str:
    return name if path == ROOT else f"{path}/{name}"


def _depth(path: str) -> tuple[int, str]:
    return len(PurePosixPath(path).parts), path


def _is_stored(entry: Path) -> bool:
    """Whether an entry is a file or a link. The socket of a running program is no change of its directory."""
    mode = entry.lstat().st_mode
    return stat.S_ISREG(mode) or stat.S_ISLNK(mode)


def _digest(entry: Path) -> str:
    if entry.is_symlink():
        return "link " + hashlib.sha256(os.fsencode(entry.readlink())).hexdigest()
    with os.fdopen(os.open(entry, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _copy_owner_and_mode(source: Path, copy: Path) -> None:
    status = source.stat()
    os.chown(copy, status.st_uid, status.st_gid)
    copy.chmod(stat.S_IMODE(status.st_mode))
