"""Gives a volume the files of an image (core/data/volumes/image_files.py). Blocking.

Each file is replaced by a rename, and has its mark before that. Containers may write to the volume meanwhile, so no
symbolic link in it is followed.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import posixpath
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import msgspec

from shoal.core.data.volumes.image_files import Files, Ledger, Step, changed_names, directory_mark_for, step_for
from shoal.core.databases.files import is_database_folder, may_be_database_file
from shoal.engine.files.changes import merged_directories
from shoal.engine.files.differences import Layers, entries_of, is_database, is_directory
from shoal.engine.pool_places import PoolPlaces
from shoal.lib.files import sync_directory, write_atomically
from shoal.model.base import replace

# beside the volume's data, where no container sees them
LEDGER_FILE, STAGED_FILE = "image-files.json", "image-file.staged"
ROOT = "."
# On each file, the digest with which an image has put it there. Unlike the ledger, it is a part of backups and copies.
MARK_ATTRIBUTE, DIRECTORY_MARK_ATTRIBUTE = "user.shoal.image-file", "user.shoal.image-files"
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
        return _attribute_of(self._data, OWNERS_ATTRIBUTE).split("\0")

    def is_up_to_date(self, image_id: str) -> bool:
        return self.ledger.image_id == image_id and self._has_taken_stock()

    def _has_taken_stock(self) -> bool:
        return self.ledger.has_marks and self.ledger.inode == self._data.stat().st_ino

    def _marked_directories(self) -> Iterator[tuple[str, dict[str, str]]]:
        """Yield the directories that are as an image has left them under 0.9, with their files."""
        paths = [ROOT]
        for path in paths:
            with contextlib.suppress(OSError), self._opened(path) as folder:
                mark = os.getxattr(folder, DIRECTORY_MARK_ATTRIBUTE)
                entries = list(folder.iterdir())
                paths += [_below(path, entry.name) for entry in entries if is_directory(entry)]
                files = list(filter(_is_stored, entries))
                if mark.startswith(b"%d " % len(files)):
                    found = {entry.name: _digest(entry) for entry in files}
                    if mark == directory_mark_for(path, found):
                        yield path, found

    def _take_stock(self, image_id: str) -> None:
        """Bring the ledger in line with a directory that is new to it, such as a restored one."""
        directories = dict(self._marked_directories())
        restored_image_id = _attribute_of(self._data, IMAGE_ATTRIBUTE)
        # otherwise no task has removed what the volume lacks of the ledger: another image has added that
        if restored_image_id in ("", self.ledger.image_id or image_id):
            directories = self.ledger.directories | directories
        for path, files in directories.items():
            with contextlib.suppress(OSError), self._opened(path) as folder:
                for name, digest in files.items():
                    _mark(folder / name, digest)
        self._save(directories=directories, inode=self._data.stat().st_ino, has_marks=True)

    def _has_any(self, path: str, files: Files) -> bool:
        with contextlib.suppress(OSError), self._opened(path) as folder:
            present = (name for name in files if os.path.lexists(folder / name) and _is_stored(folder / name))
            return any(_digest(folder / name) == files[name] for name in present)
        return False

    def follow(self, tree: ImageTree) -> str:
        """Return the path of a file that differs from the image's and stays, or nothing. Raises OSError."""
        if not self._has_taken_stock():
            self._take_stock(tree.image_id)
        earlier, wanted = self.ledger.directories, tree.digests()
        is_interrupted = self.ledger.is_changing
        self._save(image_id="", is_changing=True)
        hidden: list[str] = []
        untouched: list[str] = []
        for path in sorted(wanted, key=_depth):
            # after a crash, any file may be that of a third image
            names = changed_names({} if is_interrupted else earlier.get(path, {}), wanted[path])
            if not names and path in earlier:
                continue
            if any(PurePosixPath(path).is_relative_to(each) for each in untouched) or not self._make_ready(path, tree):
                untouched.append(path)
                hidden += (_below(path, name) for name in names)
                continue
            with self._opened(path) as folder:
                for name in names:
                    before = earlier.get(path, {}).get(name, "")
                    if not self._bring(tree.entries[path][name], folder / name, wanted[path][name], before):
                        hidden.append(_below(path, name))
                sync_directory(folder)
        with contextlib.suppress(OSError):
            os.setxattr(self._data, IMAGE_ATTRIBUTE, tree.image_id.encode())
            os.setxattr(self._data, OWNERS_ATTRIBUTE, os.fsencode("\0".join(self.ledger.owners)))
        reached = {path: files for path, files in wanted.items() if path not in untouched}
        left = {path: earlier[path] for path in untouched if path in earlier}
        self._save(image_id=tree.image_id, directories=reached | left, is_changing=False)
        return next(iter(hidden), "")

    def _make_ready(self, path: str, tree: ImageTree) -> bool:
        """Create a directory that is new in the image. Return whether the image may change the files in it."""
        is_new = path != ROOT and path not in self.ledger.directories
        try:
            if self._is_below_server(path):
                return False
            if is_new:
                with self._opened(posixpath.dirname(path)) as parent, contextlib.suppress(FileExistsError):
                    (parent / posixpath.basename(path)).mkdir(mode=0o700)
            with self._opened(path) as folder:
                if is_new and not any(folder.iterdir()):
                    _copy_owner_and_mode(tree.folders[path], folder)
                return not _has_database(folder)
        except (FileNotFoundError, NotADirectoryError):
            # a task has removed it, or something else has its name
            return False

    def _is_below_server(self, path: str) -> bool:
        for above in PurePosixPath(path).parents:
            with self._opened(str(above)) as folder:
                if is_database_folder(entry.name for entry in folder.iterdir()):
                    return True
        return False

    def _bring(self, source: Path, place: Path, wanted: str, earlier: str) -> bool:
        """Return whether the volume has the image's file afterwards."""
        exists = os.path.lexists(place)
        if exists and not _is_stored(place):
            return False
        found = _digest(place) if exists else ""
        step = step_for(found, wanted, earlier=earlier, marked=_attribute_of(place, MARK_ATTRIBUTE))
        if step == Step.REPLACE:
            self._staged_copy(source, wanted).rename(place)
        elif step == Step.ADD:
            staged = self._staged_copy(source, wanted)
            try:
                # unlike a rename, this can't overwrite what a task has just written
                os.link(staged, place, follow_symlinks=False)
            except FileExistsError:
                return False
            finally:
                staged.unlink()
        return step != Step.HIDDEN

    def _staged_copy(self, source: Path, digest: str) -> Path:
        """The copy has the present time, since web servers tell versions apart by that."""
        staged = self._data.parent / STAGED_FILE
        staged.unlink(missing_ok=True)
        shutil.copyfile(source, staged, follow_symlinks=False)
        if source.is_symlink():
            os.lchown(staged, source.lstat().st_uid, source.lstat().st_gid)
        else:
            _copy_owner_and_mode(source, staged)
            _mark(staged, digest)
            with staged.open("rb") as file:
                os.fsync(file.fileno())
        return staged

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


def _has_database(folder: Path) -> bool:
    """SQLite's commits may lie beside a file that is unchanged, and a server would go on writing to a replaced one."""
    entries = list(folder.iterdir())
    if is_database_folder(entry.name for entry in entries):
        return True
    for entry in (each for each in entries if may_be_database_file(each.name)):
        # a task may just have removed it
        with contextlib.suppress(FileNotFoundError):
            if is_database(entry):
                return True
    return False


def _mark(file: Path, digest: str) -> None:
    """An earlier mark stays. Links can't have one, and neither can the files of some filesystems."""
    with contextlib.suppress(OSError):
        os.setxattr(file, MARK_ATTRIBUTE, digest.encode(), os.XATTR_CREATE, follow_symlinks=False)


def _attribute_of(entry: Path, name: str) -> str:
    try:
        return os.fsdecode(os.getxattr(entry, name, follow_symlinks=False))
    except OSError:
        return ""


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
