"""Creates, mounts, grows and removes the file of the pool. Blocking."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import threading
from pathlib import Path

from shoal.core.standby.space import HOST_RESERVE_BYTES, MIN_POOL_BYTES, PoolSpace, growth_bytes, has_room
from shoal.engine.pool_places import LIVE, PoolPlaces
from shoal.engine.volumes.transfer.programs import require
from shoal.errors import Conflict
from shoal.language.texts import size_text
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory
from shoal.lib.mounts import read_mountinfo, source_of_mount
from shoal.lib.rootless import is_rootless

# - nodatasum: a writer with O_DIRECT, such as InnoDB, can leave wrong checksums before Linux 6.15, which fail reads.
# - nodiscard: a discard would give the reserved space back to the host.
MOUNT_OPTIONS = "noatime,nodatasum,nodiscard"
# the daemon's watch and the leader's requests both mount, measure, grow and remove the pool
_changing = threading.RLock()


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
        with _changing:
            self.check_can_exist()
            places.root.mkdir(mode=0o700, exist_ok=True)
            unfinished = places.image.with_suffix(".new")
            unfinished.unlink(missing_ok=True)
            _reserve(unfinished, MIN_POOL_BYTES)
            run("mkfs.btrfs", "--quiet", "--nodiscard", "--metadata", "dup", unfinished)
            # mkfs may have punched holes
            _reserve(unfinished, MIN_POOL_BYTES)
            unfinished.rename(places.image)
            sync_directory(places.root)
            sync_directory(places.data_root)
            self.open()
            self.grow()

    def open(self) -> None:
        """Mount the pool unless it is mounted, and then all of its directories at their places."""
        places = self._places
        with _changing:
            if not places.exists:
                return
            if not places.is_mounted:
                self._mount()
            for name in (LIVE, "snapshots", "records"):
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

    def space(self) -> PoolSpace:
        with _changing:
            device = self._device()
            (filesystem,) = (path.parents[1] for path in Path("/sys/fs/btrfs").glob(f"*/devices/{device.name}"))
            allocated_bytes = sum(int(file.read_text()) for file in filesystem.glob("allocation/*/disk_total"))
            usage = shutil.disk_usage(self._places.mount)
        return PoolSpace(
            unallocated_bytes=usage.total - allocated_bytes,
            free_bytes=usage.free,
            host_free_bytes=self._host_free_bytes(),
        )

    def grow(self, coming_bytes: int = 0) -> PoolSpace:
        """Restore the headroom as far as the host allows, and return the space afterwards."""
        places = self._places
        with _changing:
            space = self.space()
            if coming_bytes and not has_room(space, coming_bytes):
                raise Conflict(
                    f"too little space on {socket.gethostname()}: its pool can't grow by {size_text(coming_bytes)}, "
                    f"since {places.data_root} has {size_text(space.host_free_bytes)}: free some"
                )
            added_bytes = growth_bytes(space, coming_bytes)
            if not added_bytes:
                return space
            # by the filesystem's size: a crash may have come between these steps
            _reserve(places.image, shutil.disk_usage(places.mount).total + added_bytes)
            run("losetup", "--set-capacity", self._device())
            run("btrfs", "filesystem", "resize", "max", places.mount)
            return self.space()

    def remove(self) -> None:
        """Delete the pool with all that is left in it."""
        with _changing:
            syscalls.unmount(self._places.mount)
            self._places.image.unlink()
            remove_tree(self._places.root)

    def _device(self) -> Path:
        source = source_of_mount(str(self._places.mount.resolve()), read_mountinfo())
        if not source:
            raise Conflict(f"the pool of {socket.gethostname()} isn't mounted: see shoal status")
        return Path(source)

    def _host_free_bytes(self) -> int:
        return shutil.disk_usage(self._places.data_root).free


def _has_btrfs() -> bool:
    return "btrfs" in Path("/proc/filesystems").read_text().split()


def _reserve(path: Path, size_bytes: int) -> None:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
