"""The places at which the directories of the pool appear: `_data` of a volume, or a folder's path. Blocking.

Such a place is a *stub*: a directory with one file, which names an entry of the pool. The entry's data is bind-mounted
over it. So programs on the host find the files where they always were, and a visible stub means that the pool isn't
mounted.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path

import structlog

from shoal.errors import Conflict
from shoal.language.host_paths import is_within
from shoal.lib.disk import btrfs, syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory, write_atomically
from shoal.lib.mounts import mount_roots, mounts_below, read_mountinfo

_log = structlog.get_logger(__name__)

STUB_FILE = ".shoal-pool"
LIVE = "live"
DATA = "_data"
# an entry that has no stub yet; worthless after a restart of the daemon
UNFINISHED = ".unfinished"
_ENTRY = re.compile(rf"{LIVE}/stack-[^/]*/[0-9a-f]{{32}}")


def mounted_entry(place: Path) -> str:
    """Return the entry of a pool that is mounted at a path without links; empty if there is none.

    This asks the directory itself, since the table of mounts grows with every volume.
    """
    try:
        if place.lstat().st_dev == place.parent.lstat().st_dev or not syscalls.is_btrfs(place):
            return ""
        path = btrfs.path_in_subvolume(place)
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return ""
    return _entry_of(f"/{LIVE}/{path}")


def _entry_of(path_in_pool: str) -> str:
    entry = path_in_pool.removeprefix("/").removesuffix(f"/{DATA}")
    return entry if _ENTRY.fullmatch(entry) else ""


@lru_cache(maxsize=1)
def _pooled_mounts(mountinfo: str) -> Mapping[str, str]:
    """Return the entries of all pools that are mounted, by their places."""
    entries = {place: _entry_of(root) for place, root in mount_roots(mountinfo, "btrfs").items()}
    return {place: entry for place, entry in entries.items() if entry}


@lru_cache(maxsize=1)
def _mounted_of(pool_mount: Path, mountinfo: str) -> Mapping[str, str]:
    stacks = pool_mount.glob(f"{LIVE}/*/")
    own = {f"{LIVE}/{stack.name}/{name}" for stack in stacks for name in os.listdir(stack)}  # noqa: PTH208 - for speed
    return {place: entry for place, entry in _pooled_mounts(mountinfo).items() if entry in own}


def foreign_mounts_below(directory: Path) -> list[Path]:
    """Return the mounts below a directory whose data is not in a pool."""
    mountinfo = read_mountinfo()
    return [place for place in mounts_below(directory, mountinfo) if str(place) not in _pooled_mounts(mountinfo)]


class PoolPlaces:
    """All methods raise OSError. They do nothing for a directory that isn't in the pool.

    `on_attach` is called whenever data has been mounted at a place.
    """

    def __init__(self, data_root: Path) -> None:
        self.data_root = data_root
        self.root = data_root / "pool"
        self.image = self.root / "pool.img"
        self.mount = self.root / "mount"
        self._folders = self.root / "folders"
        self.on_attach: Callable[[], None] = lambda: None

    @property
    def exists(self) -> bool:
        return self.image.exists()

    @property
    def is_mounted(self) -> bool:
        return self.mount.is_mount()

    def entry_at(self, place: Path) -> str:
        """Return the entry that is mounted at a place, or that its stub names; empty if it isn't in a pool."""
        return stub_entry(place) or mounted_entry(place.resolve())

    def mounted(self) -> Mapping[str, str]:
        """Return the entries of this pool that are mounted, by their places. The nodes of a lab see each other's."""
        return _mounted_of(self.mount, read_mountinfo())

    def make_stub(self, directory: Path, entry: str) -> None:
        directory.mkdir()
        write_atomically(directory / STUB_FILE, f"{entry}\n".encode())
        sync_directory(directory.parent)

    def attach(self, place: Path) -> None:
        """Mount the data over a stub, if the pool has it."""
        entry = stub_entry(place)
        if entry and (self.mount / entry / DATA).is_dir():
            syscalls.mount(str(self.mount / entry / DATA), place, "", syscalls.MS_BIND, "")
            self.on_attach()

    def behind(self, place: Path) -> Path:
        """Return the directory with a place's files, by a path that lets them be renamed to and from its siblings."""
        entry = self.entry_at(place) if self.exists else ""
        return self.mount / entry / DATA if entry else place

    def require(self, place: Path) -> None:
        """Raise Conflict if a container would find a stub instead of the data."""
        if stub_entry(place):
            raise Conflict(f"the data of {place} is in the pool {self.image}, which isn't mounted: see shoal status")

    def detach(self, place: Path) -> None:
        if mounted_entry(place.resolve()):
            syscalls.unmount(place)

    def delete(self, place: Path) -> None:
        """Delete the data of a place, and leave its stub. Raises Conflict if the pool isn't mounted."""
        entry = self.entry_at(place)
        if not entry or not self.exists:
            return
        if not self.is_mounted:
            self.require(place)
        self.detach(place)
        remove_tree(self.mount / entry)

    def delete_below(self, directory: Path) -> None:
        """Delete the data of the places in a directory that is about to be removed."""
        if not self.exists or not directory.exists():
            return
        stubs = (file.parent for pattern in (DATA, f"*/{DATA}") for file in directory.glob(f"{pattern}/{STUB_FILE}"))
        real = str(directory.resolve())
        mounted = (Path(place) for place in self.mounted() if is_within(place, real))
        for place in [*stubs, *mounted]:
            self.delete(place)

    @contextlib.contextmanager
    def renaming(self, *folders: str) -> Iterator[None]:
        """Let the block rename these folders into each other, which the kernel refuses for mount points."""
        if not self.exists:
            yield
            return
        for folder in folders:
            self.note_folder(folder)
            self.detach(Path(folder))
        try:
            yield
        finally:
            for folder in folders:
                self.attach(Path(folder))

    def note_folder(self, folder: str) -> None:
        """Remember a path that may get a stub, so that the next daemon finds that."""
        self._folders.mkdir(exist_ok=True)
        write_atomically(self._folders / hashlib.sha256(os.fsencode(folder)).hexdigest(), os.fsencode(folder))

    def folders(self) -> list[str]:
        """Return the paths that were noted. Not all of them are in the pool."""
        return sorted(os.fsdecode(file.read_bytes()) for file in self._folders.glob("[0-9a-f]" * 64))

    def attach_all(self) -> None:
        volumes = self.data_root / "volumes"
        places = [*volumes.glob(f"*/{DATA}"), *volumes.glob(f".copies/*/*/*/{DATA}"), *map(Path, self.folders())]
        for place in places:
            try:
                self.attach(place)
            except OSError as error:
                _log.error("cannot mount a directory of the pool", path=str(place), reason=str(error))


def stub_entry(place: Path) -> str:
    """Return the entry that a visible stub names; empty for any other directory."""
    try:
        # a container may have put anything under this name, such as a link or a pipe
        descriptor = os.open(place / STUB_FILE, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(descriptor, errors="replace") as file:
            text = (file.readline(1024) or "").strip()
    except OSError:
        return ""
    return text if _ENTRY.fullmatch(text) else ""
