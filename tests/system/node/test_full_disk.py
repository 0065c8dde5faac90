"""A daemon whose disk its containers have filled: what it still does, and how it goes on when there is room."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.system.daemon import RunningDaemon, running_daemon
from tests.system.left import processes_with
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.logs_errors("is full", "No space left")]

DISK = "size=64m"
FILL = (
    "dd if=/dev/zero of=/filling bs=1M; dd if=/dev/zero of=/rest bs=1k; touch /gate/full;"
    "while :; do dd if=/dev/zero bs=1k >> /rest; sleep 0.01; done"  # whatever becomes free is taken
)
END_WHEN_ASKED = "until test -e /gate/end; do sleep 0.05; done; exit 7"


@contextlib.contextmanager
def daemon_on_small_disk(name: str) -> Iterator[RunningDaemon]:
    """A daemon one of whose roots is a filesystem of its own; it has an image, and is a swarm's only manager."""
    with running_daemon() as daemon:
        daemon.stop()
        root = str(daemon.root / name)
        subprocess.run(["mount", "-t", "tmpfs", "-o", DISK, "small", root], check=True)
        try:
            daemon.start()
            daemon.import_busybox()
            daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
            (daemon.root / "gate").mkdir()
            yield daemon
        finally:
            daemon.close()
            subprocess.run(["umount", "-l", root], check=True)


def run(daemon: RunningDaemon, name: str, script: str) -> None:
    gate = f"{daemon.root}/gate:/gate"
    daemon.docker("run", "-d", "--name", name, "--network", "none", "-v", gate, "busybox", "sh", "-c", script)


def warnings(daemon: RunningDaemon) -> str:
    return "\n".join(daemon.request("GET", "/info")[1]["Warnings"] or ())


def free_bytes(daemon: RunningDaemon) -> int:
    found = os.statvfs(daemon.data_root)
    return found.f_bfree * found.f_frsize


def fill(daemon: RunningDaemon) -> None:
    run(daemon, "filler", FILL)
    wait_for((daemon.root / "gate" / "full").exists, "a full disk")
    wait_for(lambda: "is full" in warnings(daemon), "a warning", 30)


def keeper_pid(daemon: RunningDaemon) -> int:
    found = [line for line in processes_with(str(daemon.exec_root)) if "shoal.engine.keeper" in line]
    return int(found[0].partition(":")[0]) if found else 0


def state_of(daemon: RunningDaemon, name: str) -> dict[str, object]:
    state: dict[str, object] = daemon.request("GET", f"/containers/{name}/json")[1]["State"]
    return state


def test_a_full_disk_is_lived_with() -> None:
    with daemon_on_small_disk("data") as daemon:
        daemon.docker("service", "create", "-d", "--name", "before", "busybox", "sleep", "1000")
        daemon.import_busybox("unused")
        daemon.docker("volume", "create", "unused")
        run(daemon, "stays", "sleep 1000")
        run(daemon, "ends", END_WHEN_ASKED)
        fill(daemon)
        assert free_bytes(daemon) == 0
        assert "filler (" in warnings(daemon)
        assert "is full" in daemon.shoal("doctor", check=False).stdout

        # what needs room is refused, and says why
        for command in (("service", "create", "-d", "--name", "new", "busybox"), ("create", "busybox", "true")):
            refused = daemon.docker(*command, check=False)
            assert refused.returncode != 0
            assert "is full" in refused.stderr

        # an end is written down all the same, and outlives daemon and keeper
        keeper = keeper_pid(daemon)
        (daemon.root / "gate" / "end").touch()
        assert daemon.docker("wait", "ends").stdout.strip() == "7"
        assert keeper_pid(daemon) == keeper
        daemon.kill()
        os.kill(keeper, signal.SIGKILL)
        daemon.start()
        assert state_of(daemon, "ends")["ExitCode"] == 7
        assert state_of(daemon, "stays")["Running"]
        assert "before" in daemon.docker("service", "ls").stdout
        daemon.docker("ps")

        # a clean stop gives nothing away that the next start needs
        assert daemon.stop() == 0, daemon.log()
        daemon.start()
        wait_for(lambda: "before" in daemon.docker("service", "ls", check=False).stdout, "a manager that leads")

        # to stop and to remove takes no room
        assert free_bytes(daemon) < 1 << 20
        daemon.docker("rmi", "unused")
        daemon.docker("volume", "rm", "unused")
        daemon.docker("stop", "-t", "0", "stays")
        daemon.docker("rm", "-f", "ends")
        daemon.docker("rm", "-f", "filler")
        wait_for(lambda: "is full" not in warnings(daemon), "room", 30)
        daemon.docker("service", "create", "--name", "after", "busybox", "sleep", "1000")
        daemon.docker("start", "stays")


def test_a_full_exec_root_is_lived_with() -> None:
    with daemon_on_small_disk("run") as daemon:
        run(daemon, "stays", "sleep 1000")
        run(daemon, "ends", END_WHEN_ASKED)
        filling = daemon.exec_root / "filling"
        subprocess.run(["dd", "if=/dev/zero", f"of={filling}", "bs=4k"], check=False, capture_output=True)
        wait_for(lambda: f"{daemon.exec_root} is full" in warnings(daemon), "a warning", 30)
        refused = daemon.docker("run", "--network", "none", "busybox", "true", check=False)
        assert f"{daemon.exec_root} is full" in refused.stderr
        (daemon.root / "gate" / "end").touch()
        assert daemon.docker("wait", "ends").stdout.strip() == "7"
        daemon.kill()
        os.kill(keeper_pid(daemon), signal.SIGKILL)
        daemon.start()
        assert state_of(daemon, "ends")["ExitCode"] == 7
        assert state_of(daemon, "stays")["Running"]
        daemon.docker("rm", "-f", "stays", "ends")
        filling.unlink()
        wait_for(lambda: "is full" not in warnings(daemon), "room", 30)
        daemon.docker("run", "--rm", "--network", "none", "busybox", "true")
