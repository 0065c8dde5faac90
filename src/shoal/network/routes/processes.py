"""The two processes of a generation: its supervisor, and HAProxy. Blocking.

They form a process group, and share a lock on a file with its id. While that is held, the id is nobody else's.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import shoal
from shoal.lib.system_calls import spawn_detached
from shoal.network.routes.listeners import DESCRIPTORS, Listeners
from shoal.network.routes.supervisor import LOCK_DESCRIPTOR, PROGRAM_VARIABLE

LOCK_FILE = "processes.lock"
END_SECONDS = 5.0
POLL_SECONDS = 0.005


def spawn(directory: Path, program: str, arguments: Sequence[str], listeners: Listeners) -> None:
    """Start a supervisor, in the calling thread's network namespace. Raises OSError."""
    above_all = max(max(each) for each in DESCRIPTORS.values()) + 1
    with contextlib.ExitStack() as stack:
        lock = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        stack.callback(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX)
        actions: list[tuple[object, ...]] = [(os.POSIX_SPAWN_OPEN, each, os.devnull, os.O_RDWR, 0) for each in range(3)]
        for target, source in {
            LOCK_DESCRIPTOR: lock,
            **{key: each.fileno() for key, each in listeners.items()},
        }.items():
            # so that none is overwritten before it has been copied
            moved = fcntl.fcntl(source, fcntl.F_DUPFD_CLOEXEC, above_all)
            stack.callback(os.close, moved)
            actions.append((os.POSIX_SPAWN_DUP2, moved, target))
        pid = spawn_detached(
            [sys.executable, "-S", "-P", "-m", "shoal.network.routes.supervisor", str(directory), *arguments],
            {"PYTHONPATH": str(Path(shoal.__file__).parent.parent), PROGRAM_VARIABLE: program},
            actions,
        )
        os.pwrite(lock, b"%d" % pid, 0)


def group_of(directory: Path) -> int | None:
    """Return the id of the group, which is the supervisor's pid; None if both have ended, 0 if it isn't known yet."""
    try:
        with (directory / LOCK_FILE).open("rb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return int(lock.read() or 0)
    except FileNotFoundError:
        pass
    return None


def namespace_of(pid: int) -> int:
    """Return the inode of a process's network namespace; 0 if it has ended, even if nobody has collected it."""
    try:
        return Path(f"/proc/{pid}/ns/net").stat().st_ino
    except OSError:
        return 0


def end(directory: Path) -> None:
    """Kill both processes, and wait until they have ended."""
    deadline = time.monotonic() + END_SECONDS
    while (group := group_of(directory)) is not None and time.monotonic() < deadline:
        if group:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(group, signal.SIGKILL)
        time.sleep(POLL_SECONDS)
    # it is a child of this daemon, unless an earlier one started it
    with contextlib.suppress(OSError, ValueError):
        pid = int((directory / LOCK_FILE).read_bytes())
        if not namespace_of(pid):
            os.waitpid(pid, 0)
