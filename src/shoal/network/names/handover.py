"""Keeps the sockets of a resolver open while another one replaces it.

A query to a closed port fails at once, whereas one to an open socket waits there for the next resolver. The sockets are
copied out of the process, so that this works with resolvers of every release. That needs Linux 5.6 and CAP_SYS_PTRACE;
without them, names don't resolve for a moment.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import stat
from pathlib import Path

import structlog

from shoal.lib.system_calls import pidfd_getfd, pidfd_open
from shoal.network.names.messages import LISTEN_ADDRESS

_log = structlog.get_logger(__name__)

SIOCGSKNS = 0x894C

# by the inode of their namespace, their kind and their port
Inherited = dict[tuple[int, int, int], socket.socket]


def copy_sockets(pid: int) -> Inherited:
    """Return copies of the sockets on which a resolver waits for queries, as far as the kernel allows."""
    found: Inherited = {}
    try:
        process = pidfd_open(pid)
        try:
            for entry in Path(f"/proc/{pid}/fd").iterdir():
                if (descriptor := pidfd_getfd(process, int(entry.name))) is not None:
                    _keep_or_close(descriptor, found)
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
