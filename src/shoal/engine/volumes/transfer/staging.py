"""The copies of volumes on this node, in a directory on the volumes' own filesystem. Blocking.

    unfinished/RANDOM/NAME/   being filled by a move, a restore or a backup; worthless after a restart of the daemon,
                              since a power cut may have left files with the right size and time but wrong content
    old/TIME/NAME/            a volume that was moved away at that time, kept for a day
    replaced/TIME/NAME/       a volume or its files that a restore or an import has replaced, until a user removes them
    switches/MOVE.json        while a move replaces volumes and folders: where the earlier data of each goes
    stamps/                   see `engine/volumes/stamp_files.py`

Each copy has the form of a volume's directory, so that one rename makes it a volume.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import tempfile
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from urllib.parse import quote

from shoal.engine.pool_places import PoolPlaces
from shoal.engine.pool_room import spare_in_pools
from shoal.errors import Conflict
from shoal.language.texts import size_text
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory, write_atomically
from shoal.model.volumes.moves import OLD_COPY_KEPT_NS

# what must stay free beside a copy, for the node's other writers
SPARE_BYTES = 256 << 20


class StagingArea:
    """`root` is created when the first copy is."""

    def __init__(self, root: Path, pool: PoolPlaces) -> None:
        self.root = root
        self.pool = pool

    def new_place(self) -> Path:
        """Return an empty directory for unfinished copies."""
        return Path(tempfile.mkdtemp(dir=self.part("unfinished")))

    def part(self, name: str) -> Path:
        """Return a directory of the staging area."""
        self.root.mkdir(mode=0o700, exist_ok=True)
        (self.root / name).mkdir(exist_ok=True)
        return self.root / name

    def place_for_old(self, name: str, now_ns: int) -> Path:
        """Return the path that a volume gets when it has moved away."""
        return self._place_in("old", name, now_ns)

    def place_for_replaced(self, name: str, now_ns: int) -> Path:
        """Return the path that a volume gets when other data takes its place."""
        return self._place_in("replaced", name, now_ns)

    def replaced_place(self, name: str, at_ns: int) -> Path:
        """Return where a volume is that was replaced at this time, if it exists."""
        return self.root / "replaced" / str(at_ns) / name

    def _place_in(self, part: str, name: str, now_ns: int) -> Path:
        directory = self.part(part) / str(now_ns)
        directory.mkdir(exist_ok=True)
        for each in (self.root.parent, self.root, directory.parent):
            sync_directory(each)
        return directory / name

    def begin_switch(self, move_id: str, old_places: Mapping[str, Path]) -> None:
        """Note where the earlier data goes, so that it can be put back after a crash."""
        sync_directory(self.part("switches").parent)
        write_atomically(self._switch_file(move_id), json.dumps(old_places, default=str).encode())

    def begun_switch(self, move_id: str) -> dict[str, Path]:
        return _read_switch(self._switch_file(move_id))

    def end_switch(self, move_id: str) -> None:
        """Forget a switch, and remove the places to which no data has gone."""
        for old in (old_places := self.begun_switch(move_id)).values():
            with contextlib.suppress(OSError):
                (old.parent if old.is_relative_to(self.root) else old).rmdir()
        if old_places:
            self._switch_file(move_id).unlink()

    def _switch_file(self, move_id: str) -> Path:
        return self.root / "switches" / f"{quote(move_id, safe='')}.json"

    def old_copies(self) -> Iterator[tuple[Path, int]]:
        """Yield the old copies, each with the time until which it is kept."""
        return ((path, at_ns + OLD_COPY_KEPT_NS) for path, at_ns in self._copies_in("old"))

    def replaced_copies(self) -> Iterator[tuple[Path, int]]:
        """Yield the replaced copies, each with the time at which it was replaced."""
        return self._copies_in("replaced")

    def _copies_in(self, part: str) -> Iterator[tuple[Path, int]]:
        for path in sorted(self.root.glob(f"{part}/*/*")):
            if path.parent.name.isdecimal():
                yield path, int(path.parent.name)

    def unfinished(self) -> Collection[Path]:
        """Return the places of unfinished copies."""
        return list(self.root.glob("unfinished/*"))

    def remove_expired(self, now_ns: int) -> None:
        """Remove the old copies whose day is over. Raises OSError."""
        self._remove([path for path, kept_until_ns in self.old_copies() if kept_until_ns <= now_ns])

    def remove_copies(self, names: Collection[str], spared_times_ns: Collection[int] = ()) -> int:
        """Remove the old and the replaced copies of these volumes; return their number. Raises OSError."""
        replaced = (each for each in self.replaced_copies() if each[1] not in spared_times_ns)
        return self._remove([path for path, _ in (*self.old_copies(), *replaced) if path.name in names])

    def remove_replaced(self, name: str, at_ns: int) -> None:
        """Remove one replaced copy, if it exists. Raises OSError."""
        self._remove([path for path, _ in self.replaced_copies() if path == self.replaced_place(name, at_ns)])

    def _remove(self, paths: list[Path]) -> int:
        """Remove copies, unless they may have to be put back."""
        needed = {old for file in self.root.glob("switches/*.json") for old in _read_switch(file).values()}
        removable = [path for path in paths if path not in needed]
        for path in removable:
            self.remove(path)
            with contextlib.suppress(OSError):
                path.parent.rmdir()
        return len(removable)

    def remove(self, directory: Path) -> None:
        """Remove a copy, or a place with copies. Raises OSError."""
        if self.pool.is_mounted:
            self.pool.delete_below(directory)
        remove_tree(directory)

    def free_bytes(self) -> int:
        """Return what a copy can get, since a pool shrinks while that arrives."""
        return self.writable_bytes() + spare_in_pools(self.root.parent)

    def writable_bytes(self) -> int:
        return shutil.disk_usage(self.root.parent).free

    def check_space(self, size_bytes: int, otherwise: str = "") -> None:
        """Raise Conflict unless a copy of this size fits. `otherwise` ends the remedy."""
        free_bytes = self.free_bytes()
        if size_bytes + SPARE_BYTES > free_bytes:
            raise Conflict(
                f"too little space on {socket.gethostname()}: the copy needs {size_text(size_bytes)} and "
                f"{size_text(SPARE_BYTES)} to spare, but {self.root.parent} has {size_text(free_bytes)}: "
                f"free some{otherwise}"
            )


def _read_switch(file: Path) -> dict[str, Path]:
    try:
        return {name: Path(old) for name, old in json.loads(file.read_bytes()).items()}
    except FileNotFoundError:
        return {}
