"""Keeps the sockets of a resolver open while another one replaces it.

A query to a closed port fails at once, whereas one to an open socket waits there for the next resolver. The sockets are
copied out of the process, so that this works with resolvers of every release. That needs Linux 5.6 and CAP_SYS_PTRACE;
without them, names don't resolve for a moment.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import socket
import stat
from pathlib import Path

import structlog

from shoal.network.names.messages import LISTEN_ADDRESS

_log = structlog.get_logger(__name__)

# the same number on all architectures that Shoal runs on
PIDFD_GETFD = 438
SIOCGSKNS = 0x894C

# by the inode of their namespace, their kind and their port
Inherited = dict[tuple[int, int, int], socket.socket]


def copy_sockets(pid: int) -> Inherited:
    """Return copies of the sockets on which a resolver waits for queries, as far as the kernel allows."""
    found: Inherited = {}
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    try:
        process = os.pidfd_open(pid)
        try:
            for entry in Path(f"/proc/{pid}/fd").iterdir():
                descriptor = syscall(*map(ctypes.c_long, (PIDFD_GETFD, process, int(entry.name), 0)))
                if descriptor >= 0:
                    _keep_or_close(descriptor, found)
                elif (number := ctypes.get_errno()) != errno.EBADF:
                    raise OSError(number, os.strerror(number))
        finally:
            os.close(process)
    except OSError as error:
        _log.info("cannot take over the sockets of the previous resolver", reason=str(error))
    return found


def _keep_or_close(descriptor: int, found: Inherited) -> None:
    if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        return
    with contextlib.ExitStack() as unless_kept:
        copy = unless_kept.enter_context(socket.socket(fileno=descriptor))
        if copy.family != socket.AF_INET or copy.getsockname()[0] != LISTEN_ADDRESS:
            return
        if copy.type == socket.SOCK_STREAM and not copy.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            return
        netns = fcntl.ioctl(descriptor, SIOCGSKNS)
        try:
            found[os.fstat(netns).st_ino, copy.type, copy.getsockname()[1]] = copy
        finally:
            os.close(netns)
        copy.setblocking(False)
        unless_kept.pop_all()
