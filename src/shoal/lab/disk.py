"""A node's own disk: an ext4 on a loop device, whose hardware is `disk_server.py`. Blocking.

A fault is only a word in a file that this server reads, so it can't reach any disk that the lab hasn't made.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from shoal.errors import Conflict, ShoalError
from shoal.lab import disk_server, kernel
from shoal.lab.disk_server import CONDITION_BYTES, CONDITION_FILE, HEALTHY, IMAGE_FILE, OFF, READ_ONLY, SLOW, STALLED
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree, size_of_tree
from shoal.lib.rootless import SUDO_REMEDY, is_rootless

CONDITIONS = (HEALTHY, SLOW, STALLED, READ_ONLY)
DEFAULT_DELAY_SECONDS = 1.0
# the image is sparse
FREE_BYTES = 4 << 30
COPY_SECONDS = 3600.0
FUSE_DEVICE, LOOP_CONTROL = Path("/dev/fuse"), Path("/dev/loop-control")


def require_disks() -> None:
    """Raise ShoalError unless this machine can give nodes their own disks."""
    if is_rootless():
        raise ShoalError(f"a lab without root can't make disks: {SUDO_REMEDY}")
    if shutil.which("mkfs.ext4") is None:
        raise ShoalError("a lab's disks need mkfs.ext4: install e2fsprogs")
    if not (FUSE_DEVICE.exists() and LOOP_CONTROL.exists()):
        raise ShoalError(f"a lab's disks need {FUSE_DEVICE} and {LOOP_CONTROL}: run `modprobe -a fuse loop`")


class LabDisk:
    """The disk that is mounted at `data_root`, with its files in the node's directory `root`."""

    def __init__(self, root: Path, data_root: Path) -> None:
        self._root = root
        self._data_root = data_root
        self._image = root / IMAGE_FILE
        self._condition_file = root / CONDITION_FILE

    @property
    def exists(self) -> bool:
        return self._image.exists()

    @property
    def condition(self) -> str:
        """One of `CONDITIONS`; empty unless the disk is attached."""
        try:
            return self._condition_file.read_text().partition(" ")[0]
        except FileNotFoundError:
            return ""

    def check_can_be_made(self) -> None:
        """Raise ShoalError unless `make` can work."""
        require_disks()
        if kernel.is_mounted(self._data_root):
            raise Conflict(f"{self._data_root} is a filesystem that the lab hasn't made: unmount it first")

    def make(self) -> None:
        """Move the data of a node that is off into a new image. If that is interrupted, the data stays where it was."""
        self.check_can_be_made()
        unfinished, place = self._root / "disk.new", self._root / "disk.filling"
        with unfinished.open("wb") as file:
            unfinished.chmod(0o600)
            file.truncate(FREE_BYTES + size_of_tree(self._data_root))
        kernel.run("mkfs.ext4", "-q", "-m", "0", "-e", "remount-ro", "-E", "lazy_journal_init=1", str(unfinished))
        place.mkdir(exist_ok=True)
        kernel.run("mount", "-o", "loop,noinit_itable", str(unfinished), str(place))
        try:
            (place / "lost+found").rmdir()
            kernel.run("cp", "-a", f"{self._data_root}/.", str(place), timeout_seconds=COPY_SECONDS)
            # another mount namespace may keep it mounted for a moment, and must have nothing left to write
            kernel.run("mount", "-o", "remount,ro", str(place), timeout_seconds=COPY_SECONDS)
        finally:
            kernel.unmount_under(place)
            place.rmdir()
        unfinished.rename(self._image)
        remove_tree(self._data_root)
        self._data_root.mkdir()

    def attach(self, environment: Mapping[str, str]) -> None:
        """Mount the disk if the node has one, and it isn't mounted. `environment`: of its server."""
        if not self.exists or kernel.is_mounted(self._data_root):
            return
        self.detach()
        self.set_condition(HEALTHY)
        served = self._root / "disk.served"
        served.touch()
        command = ["setsid", "--fork", sys.executable, "-P", "-m", disk_server.__name__, str(self._root)]
        try:
            with FUSE_DEVICE.open("r+b", buffering=0) as device, (self._root / "disk.log").open("ab") as log:
                options = f"fd={device.fileno()},rootmode={stat.S_IFREG:o},user_id=0,group_id=0,allow_other"
                syscalls.mount("shoal-lab", served, "fuse", 0, options)
                subprocess.run(command, stdin=device, stdout=log, stderr=log, env=environment, cwd="/", check=True)
            kernel.run("mount", "-t", "ext4", "-o", "loop,noatime,noinit_itable", str(served), str(self._data_root))
        finally:
            # from now on only the loop device holds it, so both go with the node's filesystem
            kernel.unmount_under(served)

    def set_condition(self, condition: str, delay_seconds: float = 0.0) -> None:
        descriptor = os.open(self._condition_file, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
        with os.fdopen(descriptor, "w") as file:
            file.write(f"{condition:<16}{delay_seconds:f}".ljust(CONDITION_BYTES))
        if condition == READ_ONLY:
            # ext4 turns read-only when it fails to write its journal
            with contextlib.suppress(OSError), (self._data_root / ".failing").open("wb") as failing:
                os.fsync(failing.fileno())

    def end_delays(self) -> None:
        """Let waiting writes go on: their processes can't even be killed."""
        if self.condition in (SLOW, STALLED):
            self.set_condition(HEALTHY)

    def detach(self) -> None:
        """Unmount the disk, and lose what hasn't reached it."""
        if self.condition:
            self.set_condition(OFF)
            kernel.unmount_under(self._data_root)
            # the next server gets a new file, so this one never writes again
            self._condition_file.unlink()
