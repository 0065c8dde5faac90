"""Disks and clocks of their own for the nodes of a lab: disks that can fill up, and clocks that can be set."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode

DISK_SIZE = "96m"
REFILL_SECONDS = 0.05
CLOCK_FILE = "clock"


class SmallDisks:
    """Data roots of limited size.

    A host that loses its power loses its mounts, too, but not what is on its disk. So each filesystem is mounted aside,
    and only attached to the host.
    """

    def __init__(self, lab: Lab) -> None:
        self._directory = lab.scratch / "disks"

    def _of(self, node: LabNode) -> Path:
        return self._directory / node.name

    def are_attached(self, node: LabNode) -> bool:
        """Whether the node has its disk."""
        return node.data_root.is_mount()

    def attach(self, node: LabNode) -> None:
        """Give the node its disk, if it has not got it."""
        if not self.are_attached(node):
            node.data_root.mkdir(parents=True, exist_ok=True)
            subprocess.run(["mount", "--bind", str(self._of(node)), str(node.data_root)], check=True)

    def move_to(self, node: LabNode) -> None:
        """Move the data of a node that is off to a disk of its own."""
        disk = self._of(node)
        disk.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "small", str(disk)], check=True)
        shutil.copytree(node.data_root, disk, symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(node.data_root)
        self.attach(node)

    def take_away(self) -> None:
        """Unmount all; a host that runs keeps its own until it ends."""
        for disk in self._directory.glob("*"):
            subprocess.run(["umount", "-l", str(disk)], check=False)
            disk.rmdir()

    @contextlib.contextmanager
    def filled(self, node: LabNode) -> Iterator[None]:
        """Fill the disk, and take whatever becomes free until the end of the block."""
        path, is_over = self._of(node) / "filling", threading.Event()

        def fill() -> None:
            while True:
                take_all(path)
                if is_over.wait(REFILL_SECONDS):
                    return

        filling = threading.Thread(target=fill)
        filling.start()
        try:
            yield
        finally:
            is_over.set()
            filling.join()
            path.unlink()


def take_all(path: Path) -> None:
    """Make a file larger until its filesystem has no room left."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        size = 1 << 20
        while size >= 1 << 12:
            try:
                if os.write(descriptor, bytes(size)) < size:
                    return
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size >>= 4
    finally:
        os.close(descriptor)


class Clocks:
    """Clocks of nodes that can be set: `clock.c` gives each process of a node the time that a file says.

    Args:
        directory: for the library; it outlives the nodes.
    """

    def __init__(self, directory: Path) -> None:
        self._library = directory / "clock.so"
        source = Path(__file__).with_name("clock.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", str(self._library), str(source)], check=True)

    def environment(self) -> dict[str, str]:
        """Return what the daemons of a lab need in their environment."""
        return {"LD_PRELOAD": str(self._library), "TEST_CLOCK": f"{{root}}/{CLOCK_FILE}"}

    @staticmethod
    def put_off(node: LabNode, seconds: int) -> None:
        """Set the clock of a node so far ahead of ours, or behind it."""
        # written over in place: each process of the node has it mapped
        with (node.root / CLOCK_FILE).open("r+b") as file:
            file.write(seconds.to_bytes(8, sys.byteorder, signed=True))
