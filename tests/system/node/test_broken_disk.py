"""A daemon whose disk fails or becomes read-only: containers go on, and the API says what is wrong."""

from __future__ import annotations

import fcntl
import os
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from shoal.lab import kernel
from tests.system.daemon import running_daemon
from tests.system.node.test_full_disk import run, state_of, warnings
from tests.waiting import wait_for

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not Path("/dev/loop-control").exists(), reason="there are no loop devices"),
]

# see ext4_ioctl: the filesystem goes down without writing its journal, and every access fails from then on
SHUTDOWN = 0x8004587D
WITHOUT_JOURNAL = 2


def abort(root: Path) -> None:
    """Do what ext4 does by itself when it finds an error."""
    subprocess.run(["mount", "-o", "remount,abort", str(root)], check=True)


def shut_down(root: Path) -> None:
    descriptor = os.open(root, os.O_RDONLY)
    fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", WITHOUT_JOURNAL))
    os.close(descriptor)


@pytest.mark.parametrize(("break_disk", "why"), [(abort, "is mounted read-only"), (shut_down, "fails: see the kernel")])
@pytest.mark.logs_errors("disk I/O error", "Input/output error", "(?i)read-?only", "fails: see the kernel's log")
def test_containers_go_on_and_the_api_answers(break_disk: Callable[[Path], None], why: str) -> None:
    with running_daemon() as daemon:
        daemon.stop()
        image = daemon.root / "disk"
        with image.open("wb") as file:
            file.truncate(300 << 20)
        subprocess.run(["mkfs.ext4", "-q", str(image)], check=True)
        options = "loop,errors=remount-ro"
        subprocess.run(["mount", "-o", options, str(image), str(daemon.data_root)], check=True)
        daemon_id = ""
        try:
            daemon.start()
            # the sweep can't read it from a broken disk
            daemon_id = (daemon.data_root / "daemon-id").read_text().strip()
            daemon.import_busybox()
            daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
            daemon.docker("service", "create", "--name", "web", "busybox", "sleep", "1000")
            run(daemon, "stays", "sleep 1000")
            run(daemon, "ends", "sleep 1000")
            break_disk(daemon.data_root)
            refused = daemon.docker("service", "create", "-d", "--name", "new", "busybox", check=False)
            assert "as soon as its disk works" in refused.stderr
            wait_for(lambda: why in warnings(daemon), "a warning", 30)
            daemon.docker("stop", "-t", "0", "ends")
            assert not state_of(daemon, "ends")["Running"]
            assert state_of(daemon, "stays")["Running"]
            assert "web.1" in daemon.docker("ps").stdout
        finally:
            daemon.close()
            if daemon_id:
                kernel.remove_cgroups(daemon_id)
            subprocess.run(["umount", "-l", str(daemon.data_root)], check=True)
