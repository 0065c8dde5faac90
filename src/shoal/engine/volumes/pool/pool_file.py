"""Creates, mounts, resizes and removes the file of the pool. Blocking."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import socket
import struct
import subprocess
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from shoal.core.data.standby.space import (
    HOST_RESERVE_BYTES,
    MIN_POOL_BYTES,
    MIN_STEP_BYTES,
    Content,
    PoolSpace,
    Promise,
    excess_bytes,
    growth_bytes,
    has_room,
    room_to_move_bytes,
    shrinkage_bytes,
)
from shoal.engine.pool_places import LIVE, PoolPlaces
from shoal.engine.volumes.pool.freeze_order import LAST
from shoal.engine.volumes.transfer.changes import flush
from shoal.engine.volumes.transfer.programs import require
from shoal.errors import Conflict
from shoal.language.texts import size_text
from shoal.lib.disk import syscalls
from shoal.lib.disk.btrfs import allocation_of, device_of, end_of_chunks_bytes
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory
from shoal.lib.mounts import filesystem_of, read_mountinfo
from shoal.lib.rootless import is_rootless

# btrfs frees deleted files and snapshots over several commits, and would make one only every 30 seconds
COMMIT_OPTION = "commit=10"
# - nodatasum: a writer with O_DIRECT, such as InnoDB, can leave wrong checksums before Linux 6.15, which fail reads.
# - nodiscard: a discard would give the reserved space back to the host.
MOUNT_OPTIONS = f"noatime,nodatasum,nodiscard,{COMMIT_OPTION}"
BURST_SECONDS, PEAK_SECONDS = 3.0, 15.0
# how long an empty pool keeps the room that it has made for data or a copy
ARRIVAL_SECONDS = 20.0
# other pools may be growing on the same disk
RESERVED_AT_ONCE_BYTES = 128 << 20
# the pool can't grow while it moves data out of the part that it gives up
MAX_SHRINKAGE_BYTES = 2 << 30
# how full a chunk may be to be packed into others; the emptiest cost least
PACKED_PERCENTS = (0, 25, 50, 75, 90)
# FS_IOC_SETFLAGS and FS_NOCOW_FL, as in `chattr +C`
_SET_FLAGS, _NO_COPY_ON_WRITE = 0x40086602, 0x00800000


class _Filling(NamedTuple):
    at_seconds: float
    data_bytes: int
    burst_bytes: int


class _Shared:
    """What the daemon's watch and the leader's requests, which both measure and change a pool, have in common."""

    def __init__(self) -> None:
        self.changing = threading.RLock()
        self.awaits_data_until_seconds = 0.0
        self.promise = Promise()
        self._measuring = threading.Lock()
        self._fillings: deque[_Filling] = deque()

    def note_filling(self, data_bytes: int) -> tuple[int, int]:
        """Return by how much the pool's data has just risen, and the peak of that."""
        with self._measuring:
            now_seconds, fillings = time.monotonic(), self._fillings
            while fillings and fillings[0].at_seconds < now_seconds - PEAK_SECONDS:
                fillings.popleft()
            recent = (each.data_bytes for each in fillings if each.at_seconds >= now_seconds - BURST_SECONDS)
            burst_bytes = max(0, data_bytes - min(recent, default=data_bytes))
            fillings.append(_Filling(now_seconds, data_bytes, burst_bytes))
            return burst_bytes, max(each.burst_bytes for each in fillings)

    def forget_bursts(self) -> None:
        with self._measuring:
            self._fillings.clear()


_shared: defaultdict[Path, _Shared] = defaultdict(_Shared)


def run(*words: str | Path) -> str:
    """Return the output of a program. Raises Conflict."""
    require(str(words[0]), "btrfs-progs" if "btrfs" in str(words[0]) else "util-linux")
    done = subprocess.run(words, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise Conflict(f"{words[0]} has failed on {socket.gethostname()}: {' '.join(done.stderr.split())}")
    return done.stdout.strip()


class PoolFile:
    """All methods raise Conflict and OSError."""

    def __init__(self, places: PoolPlaces) -> None:
        self._places = places
        self._shared = _shared[places.root]

    def check_can_exist(self) -> None:
        host = socket.gethostname()
        if is_rootless():
            raise Conflict("a lab without root can't mount a pool: start it with sudo")
        require("mkfs.btrfs", "btrfs-progs")
        require("rsync")
        if not _has_btrfs() and shutil.which("modprobe"):
            subprocess.run(["modprobe", "-a", "btrfs", "loop"], capture_output=True, check=False)
        if not _has_btrfs() or not Path("/dev/loop-control").exists():
            raise Conflict(f"the kernel of {host} lacks btrfs or loop devices: use one that has them, such as Debian's")
        needed_bytes = MIN_POOL_BYTES + HOST_RESERVE_BYTES
        if not self._places.exists and self._host_free_bytes() < needed_bytes:
            raise Conflict(f"a pool needs {size_text(needed_bytes)} in {self._places.data_root} on {host}: free some")

    def create(self) -> None:
        places = self._places
        with self._shared.changing:
            self.check_can_exist()
            places.root.mkdir(mode=0o700, exist_ok=True)
            unfinished = places.image.with_suffix(".new")
            unfinished.unlink(missing_ok=True)
            _create_empty(unfinished)
            _reserve(unfinished, 0, MIN_POOL_BYTES)
            run("mkfs.btrfs", "--quiet", "--nodiscard", "--metadata", "dup", unfinished)
            # mkfs may have punched holes
            _reserve(unfinished, 0, MIN_POOL_BYTES)
            _sync(unfinished)
            unfinished.rename(places.image)
            sync_directory(places.root)
            sync_directory(places.data_root)
            self.open()

    def open(self) -> None:
        """Mount the pool unless it is mounted, and then all of its directories at their places."""
        places = self._places
        with self._shared.changing:
            if not places.exists:
                return
            if not places.is_mounted:
                self._mount()
            for name in (LIVE, "snapshots", "records", LAST):
                (places.mount / name).mkdir(exist_ok=True)
            places.attach_all()

    def _mount(self) -> None:
        places = self._places
        places.mount.mkdir(exist_ok=True)
        # without --nooverlap, a container that still has the pool could write to it through another device
        options = ("--find", "--show", "--nooverlap", "--direct-io=on", "--sector-size", "4096")
        device = Path(run("losetup", *options, places.image))
        try:
            # fstrim would punch holes into the file, and a full host would then give the pool I/O errors
            Path("/sys/block", device.name, "queue/discard_max_bytes").write_text("0")
            run("mount", "-t", "btrfs", "-o", MOUNT_OPTIONS, device, places.mount)
        finally:
            # a device that is in use only goes with its last user
            run("losetup", "--detach", device)

    def take_over(self) -> None:
        """Finish what an earlier daemon has left: a pool with other options, or one that it was resizing."""
        with self._shared.changing:
            self._require_mount()
            run("mount", "-o", f"remount,{COMMIT_OPTION}", self._places.mount)
            if self._places.image.stat().st_size > allocation_of(self._places.mount).size_bytes:
                self._fill_file()

    def space(self) -> PoolSpace:
        self._require_mount()
        found = allocation_of(self._places.mount)
        burst_bytes, peak_bytes = self._shared.note_filling(found.data_bytes)
        measured = PoolSpace(
            size_bytes=found.size_bytes,
            free_bytes=found.free_bytes,
            unallocated_bytes=found.unallocated_bytes,
            host_free_bytes=self._host_free_bytes(),
            content=self._content(),
            burst_bytes=burst_bytes,
            peak_bytes=peak_bytes,
        )
        return self._shared.promise.applied_to(measured)

    @contextlib.contextmanager
    def promising(self, size_bytes: int, space: PoolSpace) -> Iterator[None]:
        """Leave the host room for a copy. On a busy disk, a pool that only shrank meanwhile would be too slow."""
        shared = self._shared
        shared.promise = shared.promise.increased_by(size_bytes, space)
        try:
            yield
        finally:
            shared.promise = shared.promise._replace(size_bytes=shared.promise.size_bytes - size_bytes)

    def _content(self) -> Content:
        mount = self._places.mount
        if any(mount.glob(f"{LIVE}/*/*")):
            return Content.DATA
        is_awaiting = time.monotonic() < self._shared.awaits_data_until_seconds
        return Content.ONLY_COPIES if is_awaiting or any(mount.glob("snapshots/*/*")) else Content.NOTHING

    def grow(self, coming_bytes: int = 0) -> PoolSpace:
        """Get ready for data or a copy, and return the space afterwards. The watch follows while it arrives."""
        self._shared.awaits_data_until_seconds = time.monotonic() + ARRIVAL_SECONDS
        space = self.space()
        if coming_bytes and not has_room(space, coming_bytes):
            raise Conflict(
                f"too little space on {socket.gethostname()}: its pool can't grow by {size_text(coming_bytes)}, "
                f"since {self._places.data_root} has {size_text(space.all_free_bytes)}: free some"
            )
        return self.take_share() if growth_bytes(space) else space

    def take_share(self) -> PoolSpace:
        """Grow as far as is due, and return the space afterwards."""
        with self._shared.changing:
            space = self.space()
            if growth_bytes(space):
                try:
                    self._extend_file(space)
                finally:
                    # also what a full disk has left of it
                    self._fill_file()
            return self.space()

    def _extend_file(self, space: PoolSpace) -> None:
        while lacking_bytes := growth_bytes(space, has_begun=True):
            added_bytes = min(lacking_bytes, RESERVED_AT_ONCE_BYTES)
            _reserve(self._places.image, space.size_bytes, added_bytes)
            space = space.grown_by(added_bytes)._replace(host_free_bytes=self._host_free_bytes())

    def _fill_file(self) -> None:
        """Let the filesystem have all of the file, once a power cut can't take that back."""
        _sync(self._places.image)
        run("losetup", "--set-capacity", device_of(self._places.mount))
        run("btrfs", "filesystem", "resize", "max", self._places.mount)

    def give_back(self) -> bool:
        """Take one step towards returning the pool's excess to the host. Return False if none could be taken."""
        with self._shared.changing:
            space = self.space()
            free_end_bytes = space.size_bytes - end_of_chunks_bytes(self._places.mount)
            if removed_bytes := min(shrinkage_bytes(space, free_end_bytes), MAX_SHRINKAGE_BYTES):
                self._shrink_to(space.size_bytes - removed_bytes)
                return True
            return not excess_bytes(space) or self._pack(space)

    def return_reserve(self) -> None:
        """Give the host what it was promised, and its reserve. A burst that goes on takes that again."""
        if not self._places.is_mounted:
            return
        self._shared.forget_bursts()
        while excess_bytes(space := self.space()):
            has_enough = space.host_free_bytes >= space.promised_bytes + HOST_RESERVE_BYTES
            if has_enough or not self.give_back():
                return

    def _shrink_to(self, size_bytes: int) -> None:
        """The file is never smaller than the filesystem, whenever a crash comes."""
        mount = self._places.mount
        run("btrfs", "filesystem", "resize", str(size_bytes), mount)
        flush(mount)
        os.truncate(self._places.image, allocation_of(mount).size_bytes)
        run("losetup", "--set-capacity", device_of(mount))
        # ext4 hands the blocks out again only after its next commit
        _sync(self._places.image)

    def _pack(self, before: PoolSpace) -> bool:
        """Move the data of a chunk into the gaps of others; return whether that has freed any."""
        for percent in PACKED_PERCENTS:
            space = self.space()
            # an empty chunk is only dropped
            if percent and space.unallocated_bytes < room_to_move_bytes(space):
                return False
            limit = ",limit=1" if percent else ""
            run("btrfs", "balance", "start", f"-dusage={percent}{limit}", self._places.mount)
            if self.space().unallocated_bytes >= before.unallocated_bytes + MIN_STEP_BYTES:
                return True
        return False

    def remove(self) -> None:
        """Delete the pool with all that is left in it."""
        with self._shared.changing:
            syscalls.unmount(self._places.mount)
            self._places.image.unlink()
            remove_tree(self._places.root)

    def is_kept(self) -> bool:
        """Whether the pool exists, and isn't just being removed."""
        with self._shared.changing:
            return self._places.exists

    def _require_mount(self) -> None:
        if not self._places.is_mounted:
            raise Conflict(f"the pool of {socket.gethostname()} isn't mounted: see shoal status")

    def _host_free_bytes(self) -> int:
        return shutil.disk_usage(self._places.data_root).free


def _has_btrfs() -> bool:
    return "btrfs" in Path("/proc/filesystems").read_text().split()


def _create_empty(path: Path) -> None:
    path.touch(mode=0o600)
    if filesystem_of(path.resolve(), read_mountinfo()) == "btrfs":
        # There, a reservation would only last for one write to each block. Only an empty file takes the flag.
        with path.open("rb") as file:
            fcntl.ioctl(file, _SET_FLAGS, struct.pack("=i", _NO_COPY_ON_WRITE))


def _reserve(path: Path, offset_bytes: int, size_bytes: int) -> None:
    with path.open("r+b") as file:
        os.posix_fallocate(file.fileno(), offset_bytes, size_bytes)


def _sync(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())
