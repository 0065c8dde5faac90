"""The lab's faults of sick hosts do what they say, and leave nothing behind."""

import errno
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.lab import kernel
from shoal.lab.lab import Lab
from tests.suite.evidence import OF_SICK_DISKS
from tests.system.lab import running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def command(lab: Lab, verb: str, *words: str) -> list[str]:
    return [sys.executable, "-m", "shoal.cli.main", "lab", verb, "--name", lab.name, *words]


def do(lab: Lab, *words: str, fails: bool = False) -> str:
    done = subprocess.run(command(lab, *words), capture_output=True, text=True, check=False)
    assert bool(done.returncode) == fails, done.stderr
    return done.stdout + done.stderr


def flush(path: Path) -> None:
    with path.open("wb", buffering=0) as file:
        file.write(b"row")
        os.fsync(file.fileno())


@pytest.mark.logs_errors(*OF_SICK_DISKS)
def test_a_disk_fails_in_every_way() -> None:
    with ThreadPoolExecutor() as pool, running_lab(1, 0) as lab:
        (node,) = lab.nodes
        flushed, cached = node.data_root / "flushed", node.data_root / "cached"
        assert "lab disk m1 healthy" in do(lab, "kill", "--unflushed", "m1", fails=True)
        assert "was restarted" in do(lab, "disk", "m1", "slow", "--delay", "200ms")
        began = time.monotonic()
        flush(flushed)
        assert time.monotonic() - began >= 0.2

        do(lab, "disk", "m1", "stalled")
        waiting = pool.submit(flush, flushed)
        assert "stalled" in do(lab, "status")
        assert not waiting.done()
        do(lab, "disk", "m1", "healthy")
        waiting.result()

        do(lab, "disk", "m1", "read-only")
        with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
            flush(cached)
        do(lab, "disk", "m1", "healthy")

        cached.write_text("row")
        do(lab, "kill", "--unflushed", "m1")
        assert flushed.read_text() == "row"
        assert not cached.exists() or not cached.read_text()
        node.start()
        node.docker("run", "--rm", "busybox", "true")
        do(lab, "disk", "m1", "stalled")
    assert str(node.root) not in Path("/proc/self/mountinfo").read_text()
    wait_for(lambda: str(node.root) not in kernel.run("ps", "-eww", "-o", "args"), "the disk's server has ended")


def test_a_pause_and_little_memory() -> None:
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        ping = ("busybox", "ping", "-c1", "-W1", worker.address)
        with subprocess.Popen(command(lab, "pause", "w1", "100")) as pausing:
            wait_for(lambda: worker.state == "frozen", "it is paused")
            is_silent = manager.execute(*ping, check=False).returncode
            pausing.terminate()
        assert is_silent
        assert worker.state == "running"
        wait_for(lambda: not manager.execute(*ping, check=False).returncode, "it answers")

        hungry = ("run", "--rm", "busybox", "dd", "if=/dev/zero", "of=/dev/null", "bs=80M", "count=1")
        do(lab, "memory", "w1", "40M")
        assert worker.docker(*hungry, check=False).returncode == 137
        manager.docker(*hungry)
        do(lab, "memory", "w1", "unlimited")
        worker.docker(*hungry)

        assert "SECONDS" in do(lab, "pause", "w1", "0", fails=True)
        assert "SIZE" in do(lab, "memory", "w1", "300", fails=True)
        assert "CONDITION" in do(lab, "disk", "w1", "broken", fails=True)
