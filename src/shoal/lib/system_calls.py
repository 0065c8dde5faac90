"""Linux's calls that a Python may lack: it leaves out what the libc didn't have when it was built.

Relocatable builds, such as conda-forge's, are made for glibc 2.17. Uses only the standard library.
"""

from __future__ import annotations

import ctypes
import errno
import os
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any

# the same numbers on all architectures that Shoal runs on
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN, _PIDFD_GETFD = 424, 434, 438
_MFD_CLOEXEC = 1
_POLL_SECONDS = 0.001
# for those that other threads open meanwhile; the kernel hands out the lowest free number
_SPARE_DESCRIPTORS = 256
_libc = ctypes.CDLL(None, use_errno=True)

FileActions = Sequence[tuple[Any, ...]]


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


def _call(*words: int) -> int:
    return _checked(_libc.syscall(*map(ctypes.c_long, words)))


def pidfd_open(pid: int) -> int:
    """Return a descriptor of a process. Raises OSError."""
    return _call(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of a descriptor. Raises OSError."""
    _call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def pidfd_getfd(pidfd: int, descriptor: int) -> int | None:
    """Return a copy of another process's descriptor, None if that isn't open. Since Linux 5.6. Raises OSError."""
    try:
        return _call(_PIDFD_GETFD, pidfd, descriptor, 0)
    except OSError as error:
        if error.errno == errno.EBADF:
            return None
        raise


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory. Raises OSError."""
    return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))


def setns(descriptor: int) -> None:
    """Move the calling thread into a namespace of any kind. Raises OSError."""
    _checked(_libc.setns(descriptor, 0))


def output_to(log: os.PathLike[str]) -> FileActions:
    """Return the actions that give a new process no input, and append all its output to a file."""
    return [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]


def spawn_detached(command: Sequence[str], environment: Mapping[str, str], actions: FileActions) -> int:
    """Start a program in its own session, which signals to our terminal or group don't reach. Raises OSError.

    It gets no descriptors but the standard ones and those that `actions` copy.
    """
    actions = [*actions, *_closing_all_but({each[2] for each in actions if each[0] == os.POSIX_SPAWN_DUP2})]
    # not every build of Python has `setsid=True`
    pid = os.posix_spawnp("setsid", ["setsid", *command], environment, file_actions=actions)
    # callers may signal the new group at once
    while os.getsid(pid) != pid and os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
        time.sleep(_POLL_SECONDS)
    return pid


def _closing_all_but(kept: Collection[int]) -> FileActions:
    """Return the actions that close descriptors; POSIX_SPAWN_CLOSEFROM needs Python 3.13.

    While uvloop starts a program, that one's pipes are inheritable. A process that another thread starts just then
    would keep them open, and the program's output would never end.
    """
    highest = max(int(each.name) for each in os.scandir("/proc/self/fd"))
    end = min(highest + _SPARE_DESCRIPTORS, os.sysconf("SC_OPEN_MAX"))
    return [(os.POSIX_SPAWN_CLOSE, each) for each in range(3, end) if each not in kept]
