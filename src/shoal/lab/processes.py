"""The processes of a node, identified by process id and start time. Blocking."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from shoal.errors import ShoalError
from shoal.lab.kernel import cgroups_of, is_mounted, namespace_path
from shoal.lab.plan import Process
from shoal.lib.cgroups import pids_below
from shoal.lib.rootless import is_rootless
from shoal.lib.system_calls import output_to, pidfd_open, pidfd_send_signal, spawn_detached

KILL_SECONDS = 20.0
TERMINATE_SECONDS = 10.0
POLL_SECONDS = 0.02
_ENDED = ("Z", "X")
_STOPPED = ("T", "t")


def _read_stat(pid: int) -> tuple[str, int] | None:
    """Return a process's state letter and start time."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
    except OSError:
        return None
    return fields[0].decode(), int(fields[19])


def identify(pid: int) -> Process | None:
    """Return the process that currently has this id, or None."""
    stat = _read_stat(pid)
    return Process(pid=pid, started=stat[1]) if stat is not None and stat[0] not in _ENDED else None


def is_running(process: Process | None) -> bool:
    """Whether a process is running; reaps it if it was started here and has exited."""
    if process is None:
        return False
    with contextlib.suppress(ChildProcessError):
        os.waitpid(process.pid, os.WNOHANG)
    return identify(process.pid) == process


def is_frozen(process: Process) -> bool:
    """Whether a signal has stopped the process."""
    stat = _read_stat(process.pid)
    return stat is not None and stat[1] == process.started and stat[0] in _STOPPED


def spawn(command: Sequence[str], log: Path, environment: Mapping[str, str]) -> Process:
    """Start a program in its own session, so that it outlives this process. Its output is appended to `log`."""
    pid = spawn_detached(command, environment, output_to(log))
    process = identify(pid)
    if process is None:
        os.waitpid(pid, 0)
        raise ShoalError(f"{command[0]} exited at once: see {log}")
    return process


def send(process: Process, number: signal.Signals) -> bool:
    """Send a signal to this process, but not to another that reuses its id; return whether it was running."""
    try:
        handle = pidfd_open(process.pid)
    except ProcessLookupError:
        return False
    try:
        if identify(process.pid) != process:
            return False
        pidfd_send_signal(handle, number)
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)
    return True


def wait_for_end(process: Process, seconds: float) -> bool:
    """Wait until a process has exited; return False after `seconds`."""
    deadline = time.monotonic() + seconds
    while is_running(process):
        left = deadline - time.monotonic()
        if left <= 0:
            return False
        try:
            handle = pidfd_open(process.pid)
        except ProcessLookupError:
            continue
        try:
            select.select([handle], [], [], left)
        finally:
            os.close(handle)
    return True


def wait_until(check: Callable[[], bool], seconds: float) -> bool:
    """Poll until `check` returns true; return False after `seconds`."""
    deadline = time.monotonic() + seconds
    while not check():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


class NodeProcesses:
    """The processes of one node, as the kernel reports them, independent of the lab's state file.

    Args:
        lab: name of the lab.
        node: name of the node.
        root: the node's directory, which contains its data and its sockets.
        uts: where its UTS namespace is mounted.
    """

    def __init__(self, lab: str, node: str, root: Path, uts: Path) -> None:
        self._namespace = namespace_path(lab, node)
        self._uts = uts
        self._root = root

    def find_daemon(self) -> Process | None:
        """Return the node's shoald, or None."""
        return next((process for process, words in self._served() if "shoal.daemon.main" in words), None)

    def _served(self) -> list[tuple[Process, list[str]]]:
        """Return the processes with a directory of this node in their arguments: daemon, keeper, resolver."""
        found = []
        for pid in _pids():
            words = _command_line(pid)
            is_ours = any(word.startswith("shoal.") for word in words)
            if is_ours and any(word.startswith(f"{self._root}/") for word in words):
                process = identify(pid)
                if process is not None:
                    found.append((process, words))
        return found

    def terminate_containers(self, daemon_id: str) -> None:
        """Send SIGTERM to what still runs in containers, and give it a limited time to exit."""
        own = {process.pid for process, _ in self._served()}
        pids = {pid for cgroup in cgroups_of(daemon_id) for pid in pids_below(cgroup)} - own | self._without_cgroup()
        left = [process for process in map(identify, pids) if process is not None]
        for process in left:
            send(process, signal.SIGTERM)
        wait_until(lambda: not any(map(is_running, left)), TERMINATE_SECONDS)

    def kill(self, daemon_id: str) -> None:
        """Kill everything that runs on this node, daemon and keeper first, so that they can't report the end of others.

        Args:
            daemon_id: in the names of its containers' cgroups; empty if it has never started.

        Raises:
            ShoalError: a process doesn't end.
        """
        served = [process for process, _ in self._served()]
        for process in served:
            send(process, signal.SIGKILL)
        for process in served:
            wait_for_end(process, KILL_SECONDS)
        if not wait_until(lambda: not self._kill_remaining(daemon_id), KILL_SECONDS):
            raise ShoalError(f"these processes do not end: {self._kill_remaining(daemon_id)}")

    @contextlib.contextmanager
    def stopped(self, daemon_id: str) -> Iterator[None]:
        """Stop everything that runs on this node during the block. What was stopped before stays so."""
        stopped: set[Process] = set()
        try:
            # some may have started others meanwhile
            while running := [each for each in self._all(daemon_id) if each not in stopped and not is_frozen(each)]:
                stopped.update(running)
                for process in running:
                    send(process, signal.SIGSTOP)
            yield
        finally:
            for process in stopped:
                send(process, signal.SIGCONT)

    def _all(self, daemon_id: str) -> list[Process]:
        pids = {*self._members(), *self._without_cgroup(), *(process.pid for process, _ in self._served())}
        for cgroup in cgroups_of(daemon_id) if daemon_id else ():
            pids |= pids_below(cgroup)
        return [process for process in map(identify, pids) if process is not None]

    def _kill_remaining(self, daemon_id: str) -> list[Process]:
        """Kill the remaining processes and return them; empty once all have ended."""
        for cgroup in cgroups_of(daemon_id) if daemon_id else ():
            _thaw(cgroup)
        rest = self._all(daemon_id)
        for process in rest:
            send(process, signal.SIGKILL)
            is_running(process)
        return rest

    def _without_cgroup(self) -> set[int]:
        """Return the first process of each container in a lab without root, from runc's records."""
        recorded = []
        for path in self._root.glob("run/runc/*/state.json") if is_rootless() else ():
            with contextlib.suppress(OSError, ValueError):
                record = json.loads(path.read_bytes())
                recorded.append(Process(pid=record["init_process_pid"], started=record["init_process_start"]))
        return {process.pid for process in recorded if is_running(process)}

    def _members(self) -> list[int]:
        """Return the ids of the processes in the node's namespaces."""
        own = {kind: _inode(path) for kind, path in (("net", self._namespace), ("uts", self._uts)) if is_mounted(path)}
        return [
            pid
            for pid in _pids()
            if pid != os.getpid()
            and any(
                inode is not None and inode == _inode(Path(f"/proc/{pid}/ns/{kind}")) for kind, inode in own.items()
            )
        ]


def _thaw(cgroup: Path) -> None:
    """Resume paused containers: with cgroup v1, even SIGKILL waits for that."""
    for state in cgroup.glob("**/freezer.state"):
        with contextlib.suppress(OSError):
            state.write_text("THAWED")


def _pids() -> list[int]:
    return [int(entry) for entry in os.listdir("/proc") if entry.isdecimal()]  # noqa: PTH208


def _command_line(pid: int) -> list[str]:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        return []


def _inode(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_dev, status.st_ino
