"""Process handling for the keeper: subreaper, start times (since pids are reused), and running runc."""

from __future__ import annotations

import ctypes
import json
import os
import signal
import sys
import time
from typing import Any

from shoal.lib.disk_space import lacks_space, write_to_spare
from shoal.lib.system_calls import pidfd_open

_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NAME = 15
_PF_EXITING = 0x4
_libc = ctypes.CDLL(None, use_errno=True)


def become_subreaper() -> None:
    """Become the parent of orphaned descendants, such as containers after runc has exited. Raises OSError."""
    if _libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), "PR_SET_CHILD_SUBREAPER")
    _libc.prctl(_PR_SET_NAME, b"shoal-keeper", 0, 0, 0)


def start_time(pid: int) -> int:
    """Return when a process started, in clock ticks since boot, or 0 if it has exited."""
    fields = _stat_fields(pid)
    return int(fields[19]) if fields else 0


def age_seconds(pid: int) -> float:
    """Return how long a process has run, 0 if it is gone; whatever was done to the clock meanwhile."""
    started = start_time(pid)
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started / os.sysconf("SC_CLK_TCK") if started else 0.0


def is_ending(pid: int) -> bool:
    """Whether a process has exited or is exiting. The kernel marks a container's init before it kills the others."""
    fields = _stat_fields(pid)
    return not fields or bool(int(fields[6]) & _PF_EXITING)


def _stat_fields(pid: int) -> list[bytes]:
    """Return the fields of /proc/PID/stat after the name (proc(5)), or nothing if the process has exited."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:  # noqa: PTH123 - pathlib is a large import
            return file.read().rpartition(b")")[2].split()
    except OSError:
        return []


def boot_id() -> str:
    with open("/proc/sys/kernel/random/boot_id") as file:  # noqa: PTH123
        return file.read().strip()


def open_pidfd(pid: int, started: int) -> int:
    """Return a pidfd for the process with this pid and start time, or -1 if it has exited."""
    if pid <= 0:
        return -1
    try:
        descriptor = pidfd_open(pid)
    except OSError:
        return -1
    if not started or start_time(pid) != started:
        os.close(descriptor)
        return -1
    return descriptor


def find_process(arguments: list[str]) -> int:
    """Return the pid of a process whose command line ends with these arguments, or 0 if there is none."""
    wanted = b"".join(os.fsencode(argument) + b"\0" for argument in arguments)
    for name in os.listdir("/proc"):  # noqa: PTH208 - pathlib is a large import
        if name.isdecimal():
            try:
                with open(f"/proc/{name}/cmdline", "rb") as file:  # noqa: PTH123
                    if file.read().endswith(wanted):
                        return int(name)
            except OSError:
                continue  # it has exited meanwhile
    return 0


def spawn(arguments: list[str], standard_input: int, standard_output: int, standard_error: int) -> int:
    """Start a program with these descriptors as stdin, stdout and stderr; return its pid. Raises OSError."""
    return os.posix_spawnp(  # noqa: TID251 (without setsid)
        arguments[0],
        arguments,
        {"PATH": os.environ.get("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")},
        file_actions=[
            (os.POSIX_SPAWN_DUP2, standard_input, 0),
            (os.POSIX_SPAWN_DUP2, standard_output, 1),
            (os.POSIX_SPAWN_DUP2, standard_error, 2),
        ],
        setsigmask=[],
        # Python ignores these two signals, which a container must not inherit
        setsigdef=[signal.SIGPIPE, signal.SIGXFSZ],
    )


def exit_code(status: int) -> int:
    """Return the exit code Docker reports for a wait status: 128 + n for signal n."""
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def read_json(path: str) -> dict[str, Any]:
    """Return the JSON object in a file, or an empty one if it is missing or incomplete (never acknowledged)."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123
            content = json.loads(file.read())
    except (OSError, ValueError):
        return {}
    return content if isinstance(content, dict) else {}


def write_json(path: str, content: dict[str, Any], sync: bool, spare_root: str = "") -> None:
    """Replace a file by a JSON object atomically; with `sync`, it is on disk when this returns.

    `spare_root`: the root whose spare files are used if the disk is full; empty for none. Raises OSError.
    """
    temporary = f"{path}.tmp"
    encoded = json.dumps(content).encode()
    try:
        _write(temporary, encoded, sync)
    except OSError as error:
        if not spare_root or not lacks_space(error) or not write_to_spare(spare_root, temporary, encoded, sync):
            raise
    os.rename(temporary, path)  # noqa: PTH104
    if sync:
        directory = os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY)  # noqa: PTH120
        try:
            os.fsync(directory)
        finally:
            os.close(directory)


def _write(path: str, content: bytes, sync: bool) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        written = 0
        while written < len(content):
            written += os.write(descriptor, content[written:])
        if sync:
            os.fdatasync(descriptor)
    finally:
        os.close(descriptor)


def complain(text: str) -> None:
    """Write to the keeper's log. Failure is ignored, since the disk may be full."""
    try:
        sys.stderr.write(f"keeper: {text}\n")
    except OSError:
        return


def read_pid(path: str) -> int:
    """Return the pid written by runc, or 0."""
    try:
        with open(path) as file:  # noqa: PTH123 - pathlib is a large import
            return int(file.read())
    except (OSError, ValueError):
        return 0


def runc_error(log_path: str) -> str:
    """Return the last error in a runtime's JSON log. Since 1.28, crun spreads each record over several lines."""
    try:
        with open(log_path, encoding="utf-8", errors="replace") as file:  # noqa: PTH123
            text = f"\n{file.read()}"
    except OSError:
        return ""
    for rest in reversed(text.split("\n{")[1:]):
        try:
            record, _ = json.JSONDecoder().raw_decode(f"{{{rest}")
        except ValueError:
            continue
        if record.get("level") in {"error", "fatal"}:
            return str(record.get("msg", ""))
    return ""


def was_oom_killed(cgroup: str) -> bool:
    """Whether the kernel has killed a process in a memory cgroup because it was out of memory.

    Args:
        cgroup: directory of the container's cgroup in the memory hierarchy (v1), or its only cgroup (v2).
    """
    for name in ("memory.oom_control", "memory.events"):
        try:
            with open(f"{cgroup}/{name}") as file:  # noqa: PTH123
                for line in file:
                    word, _, count = line.partition(" ")
                    if word == "oom_kill" and count.strip() != "0":
                        return True
        except OSError:
            continue
    return False


class RareComplaint:
    """A complaint that isn't repeated for a while: the keeper's own log is in memory, and must not be flooded."""

    INTERVAL_SECONDS = 600.0

    def __init__(self) -> None:
        self._due_at = 0.0

    def make(self, text: str) -> None:
        """Complain, unless the last time was recent."""
        if (now := time.monotonic()) >= self._due_at:
            self._due_at = now + self.INTERVAL_SECONDS
            complain(text)
