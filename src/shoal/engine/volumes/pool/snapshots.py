"""The subvolumes of the pool: its entries, their snapshots, and the copies that other nodes have sent."""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from urllib.parse import quote, unquote

import msgspec

from shoal.engine.pool_places import DATA, LIVE, PoolPlaces
from shoal.engine.volumes.pool.pool_file import run
from shoal.engine.volumes.transfer.changes import flush
from shoal.engine.volumes.transfer.programs import started
from shoal.engine.volumes.transfer.rsync import Carry, carried_over
from shoal.errors import Conflict, ShoalError
from shoal.lib.disk import btrfs
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import write_atomically
from shoal.model.volumes.standby import PoolSnapshot

MAX_FLUSHES, QUICK_FLUSH_SECONDS = 3, 0.05
_STACK_PREFIX = "stack-"
MAX_RECLAIM_SECONDS, RECLAIM_PAUSE_SECONDS = 20.0, 0.05


def stack_of(entry: str) -> str:
    _, directory, _ = entry.split("/")
    return unquote(directory.removeprefix(_STACK_PREFIX))


class PoolSnapshots:
    """Methods block unless they are coroutines. They raise ShoalError and OSError, and need a mounted pool."""

    def __init__(self, places: PoolPlaces) -> None:
        self._mount = places.mount
        self._records = places.mount / "records"

    def live(self, stack: str) -> Path:
        return self._mount / LIVE / _directory_name(stack)

    def new_entry(self, stack: str) -> str:
        """Return the name of an entry that doesn't exist yet, in a subvolume that does."""
        _ensure_subvolume(self.live(stack))
        return f"{LIVE}/{_directory_name(stack)}/{secrets.token_hex(16)}"

    def list(self) -> tuple[PoolSnapshot, ...]:
        """Return the complete snapshots, oldest first."""
        return _oldest_first(self._records.glob("*.json"))

    def list_of(self, origin_id: str, stack: str) -> tuple[PoolSnapshot, ...]:
        """Like `list`, for one stack of another node, or with an empty `origin_id` of this one."""
        subvolumes = self._directory_of(origin_id, stack).glob("*")
        return _oldest_first(self._records / f"{path.name}.json" for path in subvolumes)

    def path_of(self, snapshot: PoolSnapshot) -> Path:
        return self._directory_of(snapshot.origin_id, snapshot.stack) / _checked_id(snapshot)

    def _directory_of(self, origin_id: str, stack: str) -> Path:
        origin = quote(origin_id, safe="") or "own"
        return self._mount / "snapshots" / f"{origin}-{_directory_name(stack)}"

    def data_of(self, snapshot: PoolSnapshot, source: str) -> Path:
        """Return the directory of a volume or folder in a snapshot. Another node may have put links into that."""
        path = self.path_of(snapshot).resolve() / snapshot.sources[source].entry / DATA
        if path.resolve() != path or ".." in path.parts or not path.is_dir():
            raise Conflict(f"snapshot {snapshot.id[:8]} has no data of {source}")
        return path

    def has_changed(self, snapshot: PoolSnapshot) -> bool:
        """Whether anything was written since one of this node's snapshots."""
        live = self.live(snapshot.stack)
        # writes to mapped memory only count once they are on the disk
        flush(live)
        return btrfs.last_change(live) != btrfs.last_change(self.path_of(snapshot))

    def prepare(self, snapshot: PoolSnapshot) -> None:
        """Do what would prolong `take`, during which the writers stand still."""
        _ensure_subvolume(self.path_of(snapshot).parent)
        # each pass writes what was written during the one before
        for _ in range(MAX_FLUSHES):
            began_at_seconds = time.monotonic()
            flush(self.live(snapshot.stack))
            if time.monotonic() - began_at_seconds < QUICK_FLUSH_SECONDS:
                return

    def take(self, snapshot: PoolSnapshot, *, is_writable: bool = False) -> Path:
        """Make the subvolume of a snapshot, after `prepare`. It is only listed after `keep`."""
        path = self.path_of(snapshot)
        btrfs.create_snapshot(self.live(snapshot.stack), path, is_writable=is_writable)
        return path

    def keep(self, snapshot: PoolSnapshot) -> None:
        flush(self.path_of(snapshot))
        write_atomically(self._record_of(snapshot), msgspec.json.encode(snapshot))

    def remove(self, snapshot: PoolSnapshot) -> None:
        self._record_of(snapshot).unlink(missing_ok=True)
        if self.path_of(snapshot).exists():
            _delete(self.path_of(snapshot))

    def discard(self, path: Path) -> None:
        """Remove a snapshot that has no record, and free its space."""
        _delete(path)
        self.reclaim()

    def reclaim(self) -> None:
        """Have btrfs free the space of the removed snapshots now, and wait for that for a while."""
        deadline_seconds = time.monotonic() + MAX_RECLAIM_SECONDS
        while time.monotonic() < deadline_seconds:
            are_gone = not run("btrfs", "subvolume", "list", "-d", self._mount)
            # this wakes the kernel's cleaner, and commits what that has freed
            run("btrfs", "filesystem", "sync", self._mount)
            if are_gone:
                return
            time.sleep(RECLAIM_PAUSE_SECONDS)

    def entries_with_subvolumes(self) -> set[str]:
        """Return the entries in which a task has made a subvolume. A snapshot has an empty directory in its place."""
        return {
            f"{LIVE}/{live.name}/{directory.parts[0]}"
            for live in (self._mount / LIVE).iterdir()
            for directory in btrfs.directories_with_subvolumes(live)
            if directory.parts
        }

    def remove_unlisted(self, is_in_use: Callable[[str], bool]) -> None:
        """Remove what an interrupted copy or backup has left."""
        for path in sorted(self._mount.glob("snapshots/*/*")):
            # in this order, since a snapshot is in use until it has its record
            if not is_in_use(path.name) and not (self._records / f"{path.name}.json").exists():
                _delete(path)

    async def send(self, snapshot: PoolSnapshot, base: PoolSnapshot | None, carry: Carry) -> None:
        parent = ["-p", str(self.path_of(base))] if base is not None else []
        await self._carried(["send", *parent, str(self.path_of(snapshot))], carry)

    async def receive(self, snapshot: PoolSnapshot, carry: Carry) -> None:
        directory = self.path_of(snapshot).parent
        await asyncio.to_thread(_ensure_subvolume, directory)
        # btrfs trusts its stream, which must not reach the copies of other nodes or stacks. Without `-m`, it would look
        # up parents and the sources of clones from the pool's root, which it opens before the chroot.
        await self._carried(["receive", "-e", "--chroot", "-m", str(directory), str(directory)], carry)

    async def _carried(self, words: Collection[str], carry: Carry) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            async with started(["btrfs", "-q", *words], self._mount, stdin=theirs, stdout=theirs) as process:
                theirs.close()
                ended = await carried_over(ours, process, carry)
        if ended.code:
            raise ShoalError(f"btrfs has failed on {socket.gethostname()}: {ended.message}")

    def _record_of(self, snapshot: PoolSnapshot) -> Path:
        return self._records / f"{_checked_id(snapshot)}.json"


def _oldest_first(records: Iterable[Path]) -> tuple[PoolSnapshot, ...]:
    found = read_records(records, PoolSnapshot).values()
    return tuple(sorted(found, key=lambda snapshot: snapshot.at_ns))


def _checked_id(snapshot: PoolSnapshot) -> str:
    if not (snapshot.id.isascii() and snapshot.id.isalnum()):
        raise Conflict("the id of a snapshot is invalid")
    return snapshot.id


def _directory_name(stack: str) -> str:
    return _STACK_PREFIX + quote(stack, safe="")


def _delete(subvolume: Path) -> None:
    try:
        btrfs.delete_subvolume(subvolume)
    except OSError as error:
        raise Conflict(f"a snapshot on {socket.gethostname()} can't be removed: {error}") from None


def _ensure_subvolume(path: Path) -> None:
    try:
        if not path.exists():
            run("btrfs", "subvolume", "create", path)
    except Conflict:
        # another thread may have been faster
        if not path.exists():
            raise
